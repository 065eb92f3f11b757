"""Every feature and interface, at a usual size and at ten times that."""

from . import amqp, commands, exchanges, management, mqtt, protocols, queues, recovery

ROWS = [
    row
    for module in (amqp, exchanges, queues, mqtt, protocols, management, commands, recovery)
    for row in module.ROWS
]
# A row with a cluster of its own would end the shared one.
CASES = [row.case() for row in sorted(ROWS, key=lambda row: not row.layout.is_shared)]
