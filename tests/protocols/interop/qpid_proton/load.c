/* A publisher or consumer that connects to the next node when its connection fails.
 * See test_amqp10_node_failure.py for the output. */
#include <inttypes.h>

#include "client.h"

enum { IN_FLIGHT_MAX = 20 };

static const char *port;
static uint64_t next_number;

static void publish(pn_link_t *sender) {
    while (pn_link_credit(sender) > 0 && pn_link_unsettled(sender) < IN_FLIGHT_MAX)
        send_message(sender, next_number++, pn_bytes(4, "load"));
}

static void on_outcome(pn_delivery_t *delivery) {
    if (!pn_delivery_settled(delivery)) return;
    uint64_t number;
    memcpy(&number, pn_delivery_tag(delivery).start, sizeof number);
    if (pn_delivery_remote_state(delivery) == PN_ACCEPTED) printf("accepted %" PRIu64 "\n", number);
    pn_delivery_settle(delivery);
}

static void on_transfer(pn_link_t *receiver, pn_delivery_t *delivery) {
    pn_message_t *message = receive_message(delivery);
    if (!message) return;
    printf("received %" PRIu64 "\n", pn_message_get_id(message).u.as_ulong);
    pn_message_free(message);
    settle(delivery, PN_ACCEPTED);
    pn_link_flow(receiver, 1);
}

static void handle(pn_event_t *event) {
    pn_link_t *link = pn_event_link(event);
    switch (pn_event_type(event)) {
    case PN_LINK_REMOTE_OPEN:
        printf("attached %s\n", port);
        if (pn_link_is_receiver(link)) pn_link_flow(link, IN_FLIGHT_MAX);
        break;
    case PN_LINK_FLOW:
        if (pn_link_is_sender(link)) publish(link);
        break;
    case PN_DELIVERY:
        if (pn_link_is_receiver(link)) {
            on_transfer(link, pn_event_delivery(event));
        } else {
            on_outcome(pn_event_delivery(event));
            publish(link);
        }
        break;
    default:
        break;
    }
}

int main(int argc, char **argv) {
    CHECK(argc > 3);
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (int i = 3; i < argc; i++) {
        port = argv[i];
        pn_proactor_t *proactor = pn_proactor();
        attach(proactor, port, argv[2], strcmp(argv[1], "publish") == 0);
        run(proactor, handle);
        pn_proactor_free(proactor);
    }
    return 1;
}
