"""Publish/subscribe, routing and topics, the publisher: `emit_log.py EXCHANGE_TYPE KEY...`."""

import sys

from client import OUTCOMES, connect
from rabbitmq_amqp_python_client import AddressHelper, ExchangeSpecification, ExchangeType, Message
from rabbitmq_amqp_python_client.qpid.proton.utils import SendException

kind, *keys = sys.argv[1:]
exchange = f"logs_{kind}"
with connect() as connection:
    connection.management().declare_exchange(
        ExchangeSpecification(exchange, exchange_type=ExchangeType[kind])
    )
    for key in keys:
        publisher = connection.publisher(AddressHelper.exchange_address(exchange, key))
        try:
            outcome = publisher.publish(Message(f"log {key}".strip().encode())).remote_state
        except SendException as error:
            outcome = error.state
        print(OUTCOMES[outcome])
        publisher.close()
