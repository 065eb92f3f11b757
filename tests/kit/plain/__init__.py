"""AMQP 0-9-1 clients with default settings, which stay on one node and resend nothing.

The chaos suite and the soak run one `round.Round` of them around each operation or fault.
"""
