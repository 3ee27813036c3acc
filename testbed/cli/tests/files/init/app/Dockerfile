FROM python:3 AS base
ARG DIR=/code
WORKDIR $DIR
COPY . .

FROM base
ENV PORT=8000 \
    PATH=/nowhere
EXPOSE $PORT
ENTRYPOINT ["python3", "/code/app.py"]
CMD ["serve"]
