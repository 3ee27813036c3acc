FROM python:3.12-slim
RUN pip install --no-cache-dir flask psycopg2-binary redis
WORKDIR /app
COPY *.py ./
USER nobody
CMD ["python3", "web.py"]
