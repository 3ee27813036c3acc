# Two programs and their C library. There is no shell, and no /etc.
FROM scratch
COPY ld-musl-x86_64.so.1 /lib/
COPY counter echo /
USER 65532
ENTRYPOINT ["/counter"]
