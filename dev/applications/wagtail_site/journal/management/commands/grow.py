"""Add an archive of articles to a populated site. It inserts in bulk, because publishing each would take minutes."""

import random
import uuid
from datetime import UTC, datetime, timedelta

from django.contrib.auth.models import User
from django.contrib.contenttypes.models import ContentType
from django.contrib.sessions.models import Session
from django.core.management import BaseCommand
from django.db import transaction
from journal.models import ArticlePage, Event, SectionPage
from wagtail.models import Page, PageLogEntry, Revision, Site
from wagtail.search.backends import get_search_backend

START = datetime(2020, 1, 1, tzinfo=UTC)
PER_SECTION = 50


class Command(BaseCommand):
    requires_system_checks = ()

    def add_arguments(self, parser):
        parser.add_argument("sections", type=int)

    @transaction.atomic
    def handle(self, sections, **options):
        self.random = random.Random(1)
        self.words = ["".join(self.random.choices("abcdefghiklmnoprstuvw", k=7)) for _ in range(5000)]
        self.users = [*User.objects.all(), *User.objects.bulk_create(User(username=f"author{n}") for n in range(40))]
        home = Site.objects.get().root_page
        for number in range(sections):
            section = home.add_child(instance=SectionPage(title=f"Issue {number}"))
            articles = [self.add_article(section, number * PER_SECTION + n) for n in range(PER_SECTION)]
            Page.objects.filter(pk=section.pk).update(numchild=PER_SECTION)
            get_search_backend().add_bulk(ArticlePage, articles)
            self.add_history(articles)
            Event.objects.bulk_create(map(self.event, articles * 2))
        Session.objects.bulk_create(map(self.session, range(sections * PER_SECTION * 2)))

    def session(self, number):
        year = 2099 if number % 100 else 2020  # one session in a hundred has expired
        return Session(self.uuid().hex, self.text(25), START.replace(year=year) + timedelta(hours=number))

    def text(self, words):
        return " ".join(self.random.choices(self.words, k=words))

    def uuid(self):
        return uuid.UUID(int=self.random.getrandbits(128), version=4)

    def add_article(self, section, number):
        title = self.text(4)
        time = START + timedelta(hours=8 * number)
        live = number % 20 != 19
        article = ArticlePage(
            title=title,
            draft_title=title,
            slug=f"story-{number}",
            url_path=f"{section.url_path}story-{number}/",
            path=f"{section.path}{number % PER_SECTION + 1:04}",
            depth=section.depth + 1,
            locale_id=section.locale_id,
            translation_key=self.uuid(),
            owner=self.random.choice(self.users),
            live=live,
            locked=number % 250 == 249,
            first_published_at=time if live else None,
            last_published_at=time if live else None,
            latest_revision_created_at=time,
            intro=self.text(12),
            body=[("paragraph", f"<p>{self.text(50)}</p>")],
        )
        fields = Page._meta.concrete_fields  # noqa: SLF001 - public in Django
        page = Page(**{field.attname: getattr(article, field.attname) for field in fields})
        article.id = article.page_ptr_id = Page.objects.bulk_create([page])[0].id
        article.save_base(raw=True, force_insert=True)
        return article

    def add_history(self, articles):
        revisions = Revision.objects.bulk_create(
            Revision(
                content_type=article.content_type,
                base_content_type=ContentType.objects.get_for_model(Page),
                object_id=str(article.pk),
                created_at=article.latest_revision_created_at,
                user=article.owner,
                content={"pk": article.pk, "title": article.title, "intro": article.intro},
            )
            for article in articles
        )
        PageLogEntry.objects.bulk_create(
            PageLogEntry(
                page=article,
                content_type=article.content_type,
                label=article.title,
                action=f"wagtail.{action}",
                timestamp=revision.created_at + timedelta(minutes=minutes),
                user=article.owner,
                revision=revision,
            )
            for article, revision in zip(articles, revisions, strict=True)
            for minutes, action in enumerate(("create", "edit", "publish"))
        )

    def event(self, article):
        time = article.latest_revision_created_at + timedelta(minutes=self.random.randrange(50_000))
        return Event(
            id=self.uuid(),
            article=article,
            day=time.date() + timedelta(days=30),
            opens=time.time(),
            announced_at=time,
            price=self.random.randrange(100),
            rating=self.random.uniform(0, 5),
            sold_out=self.random.random() < 0.02,
            details={"hall": self.random.randrange(300)},
        )
