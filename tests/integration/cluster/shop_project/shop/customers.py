"""Places orders until the process is killed, and rolls every fifth one back."""

import time

from django.db import Error, connection, transaction

from shop.models import Order
from shop.tasks import bill

while True:
    try:
        with transaction.atomic():
            order = Order.objects.create()
            bill.enqueue(order.id)
            transaction.set_rollback(order.id % 5 == 0)
    except Error:
        connection.close()
    time.sleep(0.1)
