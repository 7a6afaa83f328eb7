from logmq.django import mq
from shop.models import Invoice


@mq.task
def bill(order_number: int) -> None:
    Invoice.objects.get_or_create(order_number=order_number)
