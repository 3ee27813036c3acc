FROM splitbrain-test/large
ENV PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin LANG=C.UTF-8
ENV PGDATA=/var/lib/postgresql/data
RUN rm -r /var/lib/postgresql/15 && mkdir "$PGDATA" /docker-entrypoint-initdb.d && \
    install -d -o postgres /run/postgresql
COPY postgres-entrypoint.sh /usr/local/bin/
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["postgres-entrypoint.sh"]
CMD ["postgres"]
