"""What customers and staff do in the shop. `main` prints the results and all rows as JSON."""

import json
from decimal import Decimal

from django.apps import apps
from django.contrib.auth.models import User
from django.db import models, transaction
from django.test import Client
from oscar.apps.address.models import Country
from oscar.apps.catalogue.categories import create_from_breadcrumbs
from oscar.apps.catalogue.models import Option, Product, ProductClass
from oscar.apps.order.models import Line, LinePrice, Order, PaymentEventType, ShippingEventType
from oscar.apps.order.processing import EventHandler
from oscar.apps.partner.models import Partner

CUSTOMERS = 4
ADDRESS = {"first_name": "A", "last_name": "B", "line1": "1 Road", "line4": "London", "postcode": "N1 9GU"}
RANDOM_TABLES = ("django_session", "thumbnail_kvstore")
RANDOM_COLUMNS = ("body_text", "body_html", "key")


def login(name):
    client = Client()
    client.force_login(User.objects.get(username=name))
    return client


def fill_catalogue():
    Country.objects.create(iso_3166_1_a2="GB", printable_name="United Kingdom", is_shipping_country=True)
    User.objects.create(username="staff", is_staff=True, is_superuser=True)
    books = ProductClass.objects.create(name="Book")
    books.attributes.create(name="Pages", code="pages", type="integer")
    partner = Partner.objects.create(name="Warehouse")
    category = create_from_breadcrumbs("Books > Fiction")
    for number in range(1, 7):
        product = Product(title=f"Book {number}", upc=str(number), product_class=books)
        product.attr.pages = 100 * number
        product.save()
        product.categories.add(category)
        product.stockrecords.create(partner=partner, partner_sku=number, price=Decimal(number), num_in_stock=50)


def check_out():
    for number in range(1, CUSTOMERS + 1):
        User.objects.create(username=f"customer{number}", email=f"{number}@example.com")
        client = login(f"customer{number}")
        for product in (number, number + 1, number):
            client.post(f"/basket/add/{product}/", {"quantity": 1})
        client.post("/checkout/shipping-address/", ADDRESS | {"country": "GB"}, follow=True)
        client.post("/checkout/preview/", {"action": "place_order"}, follow=True)
    return list(Order.objects.order_by("id").values_list("number", "total_incl_tax"))


def pay_and_ship():
    paid = PaymentEventType.objects.create(name="Paid")
    shipped = ShippingEventType.objects.create(name="Shipped")
    wrapping = Option.objects.create(name="Wrapping")
    handler = EventHandler()
    for order in Order.objects.order_by("id"):
        with transaction.atomic():
            lines = list(order.lines.all())
            quantities = [line.quantity for line in lines]
            lines[0].attributes.create(option=wrapping, type="wrapping", value="blue")
            handler.handle_payment_event(order, paid, order.total_incl_tax, lines, quantities)
            handler.handle_shipping_event(order, shipped, lines, quantities)
            handler.consume_stock_allocations(order, lines, quantities)
            handler.handle_order_status_change(order, "Shipped", "Sent by post")
    return [order.shipping_status for order in Order.objects.order_by("id")]


def edit_line():
    line = Line.objects.earliest("id")
    line.partner_line_notes = "Fragile"
    line.save()


def review_and_wish():
    client = login("customer2")
    review = {"title": "Good", "score": 4, "body": "Read it twice."}
    responses = [client.post("/catalogue/book-2_2/reviews/add/", review), client.post("/accounts/wishlists/add/2/")]
    return [response.status_code for response in responses]


def report_sales():
    prices = LinePrice.objects.values_list("line__title").annotate(models.Sum("price_incl_tax"))
    # Citus refuses the shorter exclude(prices__quantity=2), whose subquery does not compare the orders.
    pairs = LinePrice.objects.filter(line=models.OuterRef("id"), order=models.OuterRef("order"), quantity=2)
    without_pairs = Line.objects.exclude(models.Exists(pairs)).values_list("id")
    return sorted(prices), sorted(without_pairs)


def open_pages():
    number = Order.objects.earliest("id").number
    paths = {
        "customer1": ["/catalogue/book-2_2/", "/basket/", "/accounts/orders/", f"/accounts/orders/{number}/"],
        "staff": [
            "/dashboard/",
            "/dashboard/catalogue/",
            "/dashboard/orders/",
            "/dashboard/orders/?order_number=&product_title=Book",
            "/dashboard/orders/statistics/",
            f"/dashboard/orders/{number}/",
            "/dashboard/users/",
        ],
    }
    return {path: attempt(read_status, name, path) for name in paths for path in paths[name]}


def read_status(name, path):
    return login(name).get(path).status_code


def delete_order():
    return Order.objects.latest("id").delete()


def delete_product():
    return Product.objects.get(upc="2").delete()


def delete_customer():
    return User.objects.get(username="customer1").delete()


def read_rows():
    rows = {}
    for model in apps.get_models(include_auto_created=True):
        options = model._meta  # noqa: SLF001
        fields = [field for field in options.concrete_fields if not isinstance(field, models.DateTimeField)]
        columns = [field.attname for field in fields if field.name not in RANDOM_COLUMNS]
        if options.db_table not in RANDOM_TABLES:
            rows[options.db_table] = list(models.QuerySet(model).order_by("pk").values_list(*columns))
    return rows


def attempt(action, *arguments):
    try:
        return action(*arguments)
    except Exception as error:  # noqa: BLE001 - The caller compares the failures too.
        return f"failed: {error}"


def main():
    actions = [fill_catalogue, check_out, pay_and_ship, edit_line, review_and_wish, report_sales, open_pages]
    actions += [delete_order, delete_product, delete_customer, read_rows]
    print(json.dumps({action.__name__: attempt(action) for action in actions}, default=str))
