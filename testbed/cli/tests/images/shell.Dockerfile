# BusyBox and two users. The last layer deletes files of an earlier one.
FROM splitbrain-test/small
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN printf 'root:x:0:0::/root:/bin/sh\nredis:x:999:998::/data:/bin/sh\n' > /etc/passwd && \
    printf 'root:x:0:\nredis:x:998:\nstaff:x:50:redis\n' > /etc/group && \
    mkdir -p /opt/deleted /opt/filled && cd /opt && touch deleted/old filled/old filled/kept owned && \
    chown redis:staff owned
RUN rm -r /opt/deleted /opt/filled/old
ENV ORIGIN=image
WORKDIR /opt
