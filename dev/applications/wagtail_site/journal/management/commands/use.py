"""Use the site as a visitor and an editor. Prints what they saw as JSON, and fails if a step does not work."""

import json

from django.conf import settings
from django.core.management import BaseCommand
from django.test import Client
from journal.content import ADMIN, PASSWORD, SESSION_KEY, TOPICS
from journal.models import ArticlePage
from wagtail.documents.models import Document
from wagtail.models import Page, Site

MAX_PAGES = 50


class Command(BaseCommand):
    requires_system_checks = ()

    def handle(self, **options):
        assert not any(Page.find_problems()), "the page tree is inconsistent"
        home = Site.objects.get().root_page
        visit = {
            "pages": browse(home),
            "search_hits": {topic: sorted(page.title for page in search(topic)) for topic in TOPICS},
            "session_user": resume_session(),
            "published_id": publish(log_in(), home),
        }
        assert visit["search_hits"][TOPICS[0]], "the search index does not find the existing pages"
        return json.dumps(visit)


def get(client, path, status=200):
    response = client.get(path)
    assert response.status_code == status, f"GET {path} returned {response.status_code}"
    return response


def search(query):
    return list(ArticlePage.objects.live().search(query))


def browse(home):
    visitor = Client()
    get(visitor, "/old", 301)
    get(visitor, Document.objects.earliest("pk").url)
    pages = home.get_descendants(inclusive=True)
    for draft in pages.not_live()[:MAX_PAGES]:
        get(visitor, draft.url, 404)
    return {page.url: get(visitor, page.url).content.decode() for page in pages.live()[:MAX_PAGES]}


def resume_session():
    client = Client()
    client.cookies[settings.SESSION_COOKIE_NAME] = SESSION_KEY
    return get(client, "/admin/").wsgi_request.user.username


def log_in():
    editor = Client()
    response = editor.post("/admin/login/", {"username": ADMIN, "password": PASSWORD})
    assert response.status_code == 302, "the login failed"
    article = ArticlePage.objects.earliest("pk")
    get(editor, f"/admin/pages/{article.pk}/edit/")  # loads the latest revision
    get(editor, f"/admin/pages/{article.pk}/history/")
    return editor


def publish(editor, home):
    slug = f"bulletin{Page.objects.count()}"
    form = {"title": f"Grüße {slug}", "slug": slug, "body-count": "0", "action-publish": "1"}
    response = editor.post(f"/admin/pages/add/journal/articlepage/{home.pk}/", form)
    assert response.status_code == 302, "the admin rejected the new page"
    page = ArticlePage.objects.get(slug=slug)
    assert form["title"] in get(Client(), page.url).content.decode()
    assert search(slug) == [page], "the search index does not find the new page"
    return page.pk
