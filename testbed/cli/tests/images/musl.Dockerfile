# One program and its C library. There is no shell, and no /etc.
FROM scratch
COPY ld-musl-x86_64.so.1 /lib/
COPY counter /
USER 65532
ENTRYPOINT ["/counter"]
