# Each setting that an image can have, and a FIFO. The health check does not get its SHELL.
FROM splitbrain-test/shell
RUN mkfifo /opt/fifo && mkdir /kept && echo first > /kept/file && chown -R redis /kept && \
    printf '#!/bin/sh\nOWN_SHELL=yes exec sh -c "$1"\n' > /own-shell && chmod +x /own-shell
SHELL ["/own-shell"]
HEALTHCHECK --interval=1s --timeout=5s --retries=3 CMD test -z "$OWN_SHELL" && test -e /kept/ready
ENV ORIGIN=settings
USER redis
WORKDIR /kept
VOLUME /kept
EXPOSE 8080
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["sh", "-c"]
CMD ["trap 'echo stopped >> file; exit' 37; touch ready; nc -ll -p 8080 -e sh -c 'echo $(id -un) $PWD $ORIGIN $(cat file) $(stat -c %F /opt/fifo)' & wait"]
