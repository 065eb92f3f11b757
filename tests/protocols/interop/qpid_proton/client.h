/* Connection setup and message I/O that the Qpid Proton C programs share. */
#include <proton/condition.h>
#include <proton/connection.h>
#include <proton/delivery.h>
#include <proton/link.h>
#include <proton/message.h>
#include <proton/proactor.h>
#include <proton/sasl.h>
#include <proton/session.h>
#include <proton/transport.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHECK(condition) \
    do { \
        if (!(condition)) { \
            printf("%s:%d: check failed: %s\n", __FILE__, __LINE__, #condition); \
            exit(1); \
        } \
    } while (0)

/* Connects to a node and attaches one link to the queue. */
static pn_link_t *attach(pn_proactor_t *proactor, const char *port, const char *queue, bool is_sender) {
    char host[64], address[300];
    snprintf(host, sizeof host, "127.0.0.1:%s", port);
    snprintf(address, sizeof address, "/queues/%s", queue);

    pn_connection_t *connection = pn_connection();
    pn_connection_set_container(connection, "proton-c");
    pn_connection_set_user(connection, "guest");
    pn_connection_set_password(connection, "guest");
    pn_connection_open(connection);
    pn_session_t *session = pn_session(connection);
    pn_session_open(session);
    pn_link_t *link = is_sender ? pn_sender(session, "sender") : pn_receiver(session, "receiver");
    pn_terminus_set_address(is_sender ? pn_link_target(link) : pn_link_source(link), address);
    pn_link_open(link);

    pn_transport_t *transport = pn_transport();
    pn_sasl_allowed_mechs(pn_sasl(transport), "PLAIN");
    pn_sasl_set_allow_insecure_mechs(pn_sasl(transport), true);
    pn_proactor_connect2(proactor, connection, transport, host);
    return link;
}

/* Sends a durable message with one data section. The number is both its delivery tag and its message ID. */
static void send_message(pn_link_t *sender, uint64_t number, pn_bytes_t body) {
    pn_message_t *message = pn_message();
    pn_message_set_durable(message, true);
    pn_message_set_inferred(message, true);
    pn_message_set_id(message, (pn_msgid_t){.type = PN_ULONG, .u.as_ulong = number});
    pn_data_put_binary(pn_message_body(message), body);
    pn_delivery(sender, pn_dtag((const char *)&number, sizeof number));
    CHECK(pn_message_send(message, sender, NULL) >= 0);
    pn_message_free(message);
}

/* Decodes a delivery, or returns NULL if more frames are to come. The caller frees the message. */
static pn_message_t *receive_message(pn_delivery_t *delivery) {
    if (!pn_delivery_readable(delivery) || pn_delivery_partial(delivery)) return NULL;
    size_t size = pn_delivery_pending(delivery);
    char *encoded = malloc(size);
    CHECK(pn_link_recv(pn_delivery_link(delivery), encoded, size) == (ssize_t)size);
    pn_message_t *message = pn_message();
    CHECK(pn_message_decode(message, encoded, size) == 0);
    free(encoded);
    return message;
}

static void settle(pn_delivery_t *delivery, uint64_t outcome) {
    pn_delivery_update(delivery, outcome);
    pn_delivery_settle(delivery);
}

/* Passes events to the handler until every connection is closed. */
static void run(pn_proactor_t *proactor, void (*handle)(pn_event_t *)) {
    for (bool active = true; active;) {
        pn_event_batch_t *batch = pn_proactor_wait(proactor);
        for (pn_event_t *event; (event = pn_event_batch_next(batch));) {
            switch (pn_event_type(event)) {
            case PN_PROACTOR_INACTIVE:
                active = false;
                break;
            case PN_LINK_REMOTE_CLOSE:
            case PN_SESSION_REMOTE_CLOSE:
            case PN_CONNECTION_REMOTE_CLOSE:
                CHECK(pn_connection_state(pn_event_connection(event)) & PN_LOCAL_CLOSED);
                break;
            default:
                handle(event);
            }
        }
        pn_proactor_done(proactor, batch);
    }
}
