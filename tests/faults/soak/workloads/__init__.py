"""The workloads. To add one, subclass `Workload` in a module of its own, and list it here."""

from ..workload import Workload
from .amqp import Amqp
from .amqp10 import Amqp10
from .connection_churn import ConnectionChurn
from .groups import Groups
from .history import History
from .mqtt import Mqtt
from .queue_churn import QueueChurn
from .shovel import Shovel
from .stomp import Stomp
from .stream import Stream

ALL: list[type[Workload]] = [
    Amqp,
    Amqp10,
    Mqtt,
    Stomp,
    Stream,
    Groups,
    History,
    Shovel,
    ConnectionChurn,
    QueueChurn,
]
