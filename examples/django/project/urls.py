from django.contrib import admin
from django.urls import path
from tasks import views

urlpatterns = [path("", views.summary), path("admin/", admin.site.urls)]
