# Like most images of databases, it starts as root, and gives its volume to another user.
FROM splitbrain-test/shell
COPY redis-entrypoint.sh /usr/local/bin/
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["redis-entrypoint.sh"]
CMD ["redis-server"]
