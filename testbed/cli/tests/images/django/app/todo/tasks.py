from celery import Celery
from django.apps import apps

app = Celery(broker="redis://redis")


@app.task(autoretry_for=(Exception,), retry_backoff=True, max_retries=None)
def finish(item):
    apps.get_model("todo.Item").objects.filter(id=item).update(done=True)
