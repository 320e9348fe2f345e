from django.http import HttpRequest, JsonResponse

from tasks.models import Task


def summary(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"tasks": list(Task.objects.order_by("-id").values("title", "done")[:20])})
