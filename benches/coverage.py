"""The statements of tests/feature-matrix.md that each case measures, and why the others have no case."""

MEASURED = {
    "amqp-pipelined": "C44 C46 C51 D69 D71 D73 D95 E98 E99",
    "amqp-one-at-a-time": "B28 C68 D72 D92",
    "amqp-redeliveries": "D74-D76",
    "amqp-transactions": "E101",
    "amqp-direct-reply-to": "D91",
    "amqp-consumers": "D70 D81 D82 D85",
    "amqp-connections": "A1 A3 A11",
    "amqp-secured": "G126 G127 G133 H142a",
    "amqp-topology": "C49 C52",
    "amqp-10MiB": "A15",
    "exchange-bindings": "A16 B25 B26 B29 B30 B34",
    "exchange-queues": "B35-B38 B40",
    "exchange-tracing": "B43 H144",
    "queue-limits": "C54-C56 E100",
    "queue-expiry": "C53",
    "queue-dead-letters": "D77-D79 D86 D87 D89 E107",
    "queue-retries": "D80",
    "queue-priorities": "C57 C58",
    "queue-scheduled": "B39 D96",
    "queue-keys": "C65 E103",
    "queue-groups": "C63 C66",
    "mqtt-qos": "A18 Q22 Q26",
    "mqtt-broadcast": "Q18",
    "mqtt-retained": "Q30-Q32 Q36",
    "mqtt-sessions": "Q5 Q8-Q10 Q14",
    "mqtt-shared": "Q54",
    "mqtt-failover": "Q56-Q58",
    "amqp10": "A17",
    "stomp-frames": "A19 T5 T8 T12 T16-T18",
    "websocket": "A20 T25 T33 Q61",
    "stream-messages": "A21 C47 D97 U8 U11 U12 U16",
    "stream-requests": "U5 U7 U10 U13-U15",
    "stream-20GB": "U19 U20",
    "http-writes": "C64 G135 H143",
    "http-listings": "H139 H145 N2",
    "http-policy-per-queue": "H136-H138",
    "http-among-queues": "H140 H146 N1 O1 O6",
    "http-among-connections": "N3",
    "cli-messages": "C62 M1 M2 M5 M7 M8",
    "cli-export-import": "M9",
    "links": "S2 S8 S11 S13",
    "start": "E106",
    "backup": "P1",
    "external-users": "G129 G130",
    "logins-limit": "G131 H142",
    "groups-backlog": "E104 E105",
    "standby-cost": "P11",
    "standby-planned": "P12",
    "standby-forced": "P13",
}

UNMEASURED = {
    "a refusal, a limit or an error text": (
        "A7 A8 A12-A14 A23 B31 B41 B42 C50 C60 C67 D83 D93 D94 E102 G128 H147 O2 O4 O11 P2 Q2 Q4 Q24 Q43-Q47 "
        "Q52 Q55 Q60 Q64 Q68 S1 S9 S21 T3 T4 T20-T23 T27 T30 U1 U4 U17"
    ),
    "a default, a format or an option, on a path that a case measures": (
        "A2 A4-A6 A22 B24 B27 B32 B33 C48 C59 C61 D84 D88 D90 G132 M3 M4 M6 N4 N5 O3 O5 O8-O10 P2a P2b Q1 "
        "Q3 Q6 Q7 Q11 Q12 Q19-Q21 Q23 Q25 Q27-Q29 Q33 Q35 Q37-Q42 Q49-Q51 Q53 Q59 Q62 Q65 Q66 S3 S5 S6 S12 "
        "S14 S22 T1 T6 T7 T9-T11 T13-T15 T19 T24 T26 T28 T29 T32 U2 U3 U6 U9"
    ),
    "a timer that fires at most once for a connection or a topic": "A9 Q13 Q15-Q17 Q34 T2",
    "behaviour under an alarm or a fault, which the chaos and overload suites exercise": (
        "A10 E108 P14-P16 Q48 Q63 Q67 S4 S7 S10 S20 T31 U18 U21 U22"
    ),
    "done by the browser, the supervisor or Kubernetes": "O7 P3-P10",
    "a migration runs once, and needs RabbitMQ beside Warren": "S15-S19 S19a S19b S19c S19d S19e",
    "not implemented": "G134",
}


def statements(text: str) -> list[str]:
    """Expands ranges such as `Q30-Q32`."""
    found = []
    for word in text.split():
        first, _, last = word.partition("-")
        found += [f"{first[0]}{n}" for n in range(int(first[1:]), int(last[1:]) + 1)] if last else [first]
    return found
