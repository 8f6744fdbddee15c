"""Django settings. DATABASE_URL comes from the environment."""

import os
from pathlib import Path

import oscar
from oscar.defaults import *  # noqa: F403
from psycopg.conninfo import conninfo_to_dict

_options = conninfo_to_dict(os.environ["DATABASE_URL"])
_name = _options.pop("dbname")
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": _name, "OPTIONS": _options, "ATOMIC_REQUESTS": True}
}

INSTALLED_APPS = [*oscar.INSTALLED_APPS, "sorl.thumbnail", *(module.stem for module in Path.cwd().glob("*.py"))]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "oscar.apps.basket.middleware.BasketMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
                "oscar.apps.search.context_processors.search_form",
                "oscar.core.context_processors.metadata",
            ]
        },
    }
]
ALLOWED_HOSTS = ["testserver"]
HAYSTACK_CONNECTIONS = {"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}}
MEDIA_ROOT = str(Path.cwd())
MEDIA_URL = "/media/"
STATIC_URL = "/static/"
ROOT_URLCONF = "store.urls"
SITE_ID = 1
TIME_ZONE = "Europe/Berlin"
OSCAR_INITIAL_ORDER_STATUS = "Pending"
OSCAR_INITIAL_LINE_STATUS = "Pending"
OSCAR_ORDER_STATUS_PIPELINE = {"Pending": ("Shipped",), "Shipped": ()}
OSCAR_ORDER_STATUS_CASCADE = {"Shipped": "Shipped"}
OSCAR_LINE_STATUS_PIPELINE = OSCAR_ORDER_STATUS_PIPELINE

# The site never listens on a port and contacts only its database.
SECRET_KEY = "only-for-tests"
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
