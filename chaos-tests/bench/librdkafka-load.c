/* The load of src/load.rs on librdkafka, with the same arguments and the same output. */
#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { PATIENCE_MS = 30000, POLL_RECORDS = 500 };

static char why[512];
static int partitions;
static long records;
static size_t size;

static void fail(const char *what) {
    fprintf(stderr, "librdkafka-load: %s\n", what);
    exit(1);
}

static double seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static long peak_kib(void) {
    char line[256];
    long kib = 0;
    FILE *status = fopen("/proc/self/status", "r");
    if (!status) fail("cannot read /proc/self/status");
    while (fgets(line, sizeof line, status)) sscanf(line, "VmHWM: %ld", &kib);
    fclose(status);
    return kib;
}

static void set(rd_kafka_conf_t *conf, const char *name, const char *value) {
    if (rd_kafka_conf_set(conf, name, value, why, sizeof why)) fail(why);
}

static void delivered(rd_kafka_t *client, const rd_kafka_message_t *record, void *opaque) {
    (void)client, (void)opaque;
    if (record->err) fail(rd_kafka_err2str(record->err));
}

static void send_all(rd_kafka_t *client, rd_kafka_topic_t *topic, void *value, long count) {
    for (long n = 0; n < count; n++) {
        /* With a copy, because the Rust producer also keeps nothing of the caller's. */
        while (rd_kafka_produce(topic, n % partitions, RD_KAFKA_MSG_F_COPY, value, size, NULL, 0,
                                NULL)) {
            rd_kafka_resp_err_t error = rd_kafka_last_error();
            if (error != RD_KAFKA_RESP_ERR__QUEUE_FULL) fail(rd_kafka_err2str(error));
            rd_kafka_poll(client, 10);
        }
        if (n % POLL_RECORDS == 0) rd_kafka_poll(client, 0);
    }
    if (rd_kafka_flush(client, PATIENCE_MS)) fail("records were not acknowledged in time");
}

static double produce(rd_kafka_t *client, rd_kafka_topic_t *topic) {
    void *value = malloc(size);
    if (!value) fail("out of memory");
    memset(value, 'x', size);
    send_all(client, topic, value, partitions);
    double start = seconds(CLOCK_MONOTONIC);
    send_all(client, topic, value, records);
    return seconds(CLOCK_MONOTONIC) - start;
}

static void read_all(rd_kafka_queue_t *queue, long left) {
    rd_kafka_message_t *batch[POLL_RECORDS];
    while (left > 0) {
        size_t wanted = left < POLL_RECORDS ? left : POLL_RECORDS;
        ssize_t count = rd_kafka_consume_batch_queue(queue, PATIENCE_MS, batch, wanted);
        if (count <= 0) fail("no record came in time");
        for (ssize_t at = 0; at < count; at++) {
            if (batch[at]->err) fail(rd_kafka_message_errstr(batch[at]));
            if (batch[at]->len != size) fail("a record has the wrong size");
            rd_kafka_message_destroy(batch[at]);
        }
        left -= count;
    }
}

static double consume(rd_kafka_t *client, rd_kafka_topic_t *topic) {
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    for (int partition = 0; partition < partitions; partition++)
        if (rd_kafka_consume_start_queue(topic, partition, 0, queue))
            fail(rd_kafka_err2str(rd_kafka_last_error()));
    read_all(queue, 1);
    double start = seconds(CLOCK_MONOTONIC);
    read_all(queue, records - 1);
    return seconds(CLOCK_MONOTONIC) - start;
}

int main(int argc, char **argv) {
    if (argc < 6) fail("usage: produce|consume TOPIC PARTITIONS RECORDS SIZE [NAME=VALUE]...");
    int produces = !strcmp(argv[1], "produce");
    partitions = atoi(argv[3]), records = atol(argv[4]), size = atol(argv[5]);
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    for (int at = 6; at < argc; at++) {
        char *value = strchr(argv[at], '=');
        if (!value) fail("a setting is NAME=VALUE");
        *value++ = 0;
        set(conf, argv[at], value);
    }
    if (produces) {
        rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    } else if (rd_kafka_conf_set(conf, "fetch.queue.backoff.ms", "1", why, sizeof why)) {
        /* Older versions stop fetching for up to a second when their queue is full. A queue that
         * never fills keeps that sleep out of the comparison, at a cost in memory. */
        set(conf, "queued.min.messages", "10000000");
        set(conf, "queued.max.messages.kbytes", "2097151");
    }
    rd_kafka_type_t type = produces ? RD_KAFKA_PRODUCER : RD_KAFKA_CONSUMER;
    rd_kafka_t *client = rd_kafka_new(type, conf, why, sizeof why);
    if (!client) fail(why);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, argv[2], NULL);
    if (!topic) fail(rd_kafka_err2str(rd_kafka_last_error()));
    double took = produces ? produce(client, topic) : consume(client, topic);
    printf("%.9f %.9f %ld\n", took, seconds(CLOCK_PROCESS_CPUTIME_ID), peak_kib());
    fflush(stdout);
    _Exit(0); /* exit handlers would race with librdkafka's threads */
}
