/* Publishes a multi-frame message through one node. Through another node, fails its first delivery, accepts the
 * second, and drains the remaining credit.
 *
 *     usage QUEUE PUBLISHER_PORT CONSUMER_PORT
 */
#include "client.h"

static char body[500000];
static bool sent;
static unsigned deliveries;

static void handle_publisher(pn_event_t *event) {
    if (pn_event_type(event) == PN_LINK_FLOW && !sent) {
        sent = true;
        send_message(pn_event_link(event), 7, pn_bytes(sizeof body, body));
    } else if (pn_event_type(event) == PN_DELIVERY) {
        CHECK(pn_delivery_remote_state(pn_event_delivery(event)) == PN_ACCEPTED);
        puts("accepted");
        pn_connection_close(pn_event_connection(event));
    }
}

static void on_transfer(pn_link_t *receiver, pn_delivery_t *delivery) {
    pn_message_t *message = receive_message(delivery);
    if (!message) return;
    CHECK(pn_data_next(pn_message_body(message)));
    pn_bytes_t received = pn_data_get_binary(pn_message_body(message));
    CHECK(received.size == sizeof body && memcmp(received.start, body, sizeof body) == 0);
    CHECK(pn_message_get_id(message).u.as_ulong == 7);
    printf("received delivery_count=%u\n", pn_message_get_delivery_count(message));
    pn_message_free(message);
    if (++deliveries == 1) {
        pn_disposition_set_failed(pn_delivery_local(delivery), true);
        settle(delivery, PN_MODIFIED);
    } else {
        settle(delivery, PN_ACCEPTED);
        pn_link_drain(receiver, 0);
    }
}

static void handle_consumer(pn_event_t *event) {
    pn_link_t *receiver = pn_event_link(event);
    if (pn_event_type(event) == PN_LINK_REMOTE_OPEN) {
        pn_link_flow(receiver, 10);
    } else if (pn_event_type(event) == PN_DELIVERY) {
        on_transfer(receiver, pn_event_delivery(event));
    } else if (pn_event_type(event) == PN_LINK_FLOW && pn_link_credit(receiver) == 0) {
        printf("drained %d\n", pn_link_drained(receiver));
        pn_connection_close(pn_event_connection(event));
    }
}

int main(int argc, char **argv) {
    CHECK(argc == 4);
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (size_t i = 0; i < sizeof body; i++) body[i] = (char)rand();
    pn_proactor_t *proactor = pn_proactor();
    attach(proactor, argv[2], argv[1], true);
    run(proactor, handle_publisher);
    attach(proactor, argv[3], argv[1], false);
    run(proactor, handle_consumer);
    pn_proactor_free(proactor);
    return 0;
}
