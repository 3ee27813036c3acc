from django.contrib import admin
from django.contrib.auth.decorators import login_required
from django.http import JsonResponse
from django.urls import path

from .models import Item
from .tasks import finish


@login_required
def items(request):
    if request.method == "GET":
        return JsonResponse({"items": list(Item.objects.values())})

    item = Item.objects.create(n=request.POST["n"])
    finish.delay(item.id)
    return JsonResponse({"id": item.id}, status=201)


urlpatterns = [
    path("admin/", admin.site.urls),
    path("items", items),
    path("health", lambda request: JsonResponse({"ready": True})),
]
