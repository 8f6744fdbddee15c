"""Send the requests of visitors, an editor and periodic jobs to a site that `grow` has filled."""

import io
from datetime import date

from django.contrib.auth.models import User
from django.core.management import BaseCommand, call_command
from django.db.models import Max
from django.test import Client
from journal.content import ADMIN
from journal.management.commands.use import get
from journal.models import ArticlePage, Event


class Command(BaseCommand):
    requires_system_checks = ()

    def add_arguments(self, parser):
        parser.add_argument("rounds", type=int)

    def handle(self, rounds, **options):
        editor = Client()
        editor.force_login(User.objects.get(username=ADMIN))
        for number in range(rounds):
            article = ArticlePage.objects.get(slug=f"story-{number * 140 + 3}")
            visit(article, number)
            edit(editor, article)
            call_command("publish_scheduled", stdout=io.StringIO())
            call_command("clearsessions")


def visit(article, number):
    """Request pages, and run the queries of a home page, a search page, a feed and a calendar."""
    visitor = Client()
    articles = ArticlePage.objects.live()
    get(visitor, article.url)
    get(visitor, article.get_parent().url)
    get(visitor, f"/missing-{number}/", 404)
    list(articles.order_by("-first_published_at")[:10])
    list(articles.filter(owner=article.owner_id).order_by("-first_published_at")[:10])
    assert list(articles.search(article.title.split()[0])[:10])
    articles.aggregate(Max("last_published_at"))
    list(Event.objects.filter(day=date(2020, 6, 1 + number)))
    list(Event.objects.filter(sold_out=True)[:20])
    list(Event.objects.filter(details__contains={"hall": number}))


def edit(editor, article):
    for path in (
        "",
        f"pages/{article.get_parent().pk}/",
        f"pages/{article.pk}/edit/",
        f"pages/{article.pk}/history/",
        f"pages/search/?q={article.title.split()[1]}",
        "reports/locked/",
    ):
        get(editor, f"/admin/{path}")
    article.save_revision(user=article.owner, log_action=True).publish()
