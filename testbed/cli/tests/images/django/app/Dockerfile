FROM splitbrain-test/large
ENV DJANGO_SETTINGS_MODULE=todo.settings PYTHONPATH=/app
WORKDIR /app
COPY . .
USER nobody
CMD ["gunicorn", "--bind=:8000", "--workers=2", "django.core.wsgi:get_wsgi_application()"]
