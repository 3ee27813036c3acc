FROM splitbrain-test/large
COPY gitea /usr/local/bin/
RUN useradd --uid 1000 --home-dir /data git && install -d -o git /data
ENV GITEA_WORK_DIR=/data GITEA_CUSTOM=/data/custom
USER git
VOLUME /data
EXPOSE 3000
CMD ["gitea", "web"]
