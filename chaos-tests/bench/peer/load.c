/* The load, on librdkafka: the same program, payloads and settings for every cluster.
 *
 *   load VERB BOOTSTRAP TOPIC PARTITIONS [option]…      -X key=value sets a key of the client
 *     create  [-C key=value]…                           three replicas; returns when all are led
 *             [-R REPLICAS]                             so many, with partition i led by broker i % 3 + 1
 *     delete
 *     leader                                            prints the id of partition 0's leader
 *     replicas                                          a line for each partition
 *     allow   -u PRINCIPAL                              everything on topics that begin with TOPIC
 *     burst   -s BYTES -d SECONDS -n RECORDS            as fast as it goes, into an empty topic
 *     stream  -s BYTES -d SECONDS -r RATE -g GAP_MS     at a fixed rate; SIGTERM ends it early
 *             [-k KEYS]                                 gives each record one of so many keys
 *             [-q RECORDS]                              in flight at most; ends on time even if behind
 *             [-e]                                      prints the slowest write of each second
 *             [-l]                                      prints each write's latency
 *             [-m]                                      marks each record with the time it was due
 *     commit  -s BYTES -d SECONDS -n RECORDS -t COUNT   so many producers commit transactions
 *             [-b]                                      the same batches without transactions
 *             [-a]                                      each writes to all partitions
 *             [-i SECONDS]                              idles once to twice so long before each
 *     offsets -d SECONDS                                commits a group's offset, again and again
 *     read    -d SECONDS                                the whole topic, again and again
 *     await   -n RECORDS                                returns when the topic holds so many
 *     follow  -d SECONDS                                reads new records, and times their age
 *             [-m]                                      by the marks of `stream -m`, which are finer
 *             [-f BROKER]                               counts only those that this broker served
 *     produce -s BYTES -n RECORDS                       as `bench client produce`, with its output
 *     consume -s BYTES -n RECORDS                       as `bench client consume`, with its output
 *
 * Any other result is the last line, in JSON. Before it, a stream prints a line for each gap.
 * With -p, any verb also prints its count of records ten times a second.
 * With -w, a verb that writes stops itself once it is connected, and begins on SIGCONT.
 * Law: latency counts from when a record was due, so a stall cannot hide by slowing the sender. */
#include <librdkafka/rdkafka.h>
#include <math.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { PATIENCE_S = 60, DRAIN_S = 5, POOL_BYTES = 8 << 20, CONFIGS_MAX = 16, BUCKETS = 4096 };
/* Latencies are counted in buckets that widen by this factor: hours take no more memory. */
static const double BUCKET_STEP = 1.005;
/* A stream's rate counts acknowledgements in this last share of its time, so that it does not
 * depend on the latency. */
static const double STEADY_SHARE = 0.75;

static struct {
    const char *topic, *principal;
    char *configs[CONFIGS_MAX];
    int partitions, producers, config_count, prints_progress, prints_slowest, waits;
    int prints_latencies, batches_only, replicas, marks, all_partitions, from_broker;
    long size, records, keys, in_flight;
    double seconds, rate, gap_ms, idle_s;
} asked;

static struct {
    atomic_long records, failed;
    long bytes, steady_acks, latencies[BUCKETS];
    double start, last_ack, gap_max, latency_max;
} seen;

/* Of the writes that were due in one second of the wall clock. */
static struct { double at, latency; } slowest;

static rd_kafka_t *client;
static rd_kafka_topic_t *topic;
static atomic_int stopped;
static sem_t window;
static char why[512];

static double seconds_of(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static double now(void) { return seconds_of(CLOCK_MONOTONIC); }

static void die(const char *what, const char *reason) {
    fprintf(stderr, "load: %s: %s\n", what, reason);
    _exit(1);
}

static void check(const char *what, rd_kafka_resp_err_t error) {
    if (error) die(what, rd_kafka_err2str(error));
}

/* Cuts `key=value` down to the key, and returns the value. */
static char *split(char *pair) {
    char *sign = strchr(pair, '=');
    if (!sign) die(pair, "expected key=value");
    *sign = 0;
    return sign + 1;
}

static void set(rd_kafka_conf_t *conf, const char *key, const char *value) {
    if (rd_kafka_conf_set(conf, key, value, why, sizeof why)) die(key, why);
}

/* --- topics --- */

/* The sum of the high watermarks, or -1 while a partition has no leader that answers. */
static long committed(void) {
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(asked.partitions);
    for (int i = 0; i < asked.partitions; i++)
        rd_kafka_topic_partition_list_add(list, asked.topic, i)->offset = RD_KAFKA_OFFSET_END;
    long sum = rd_kafka_offsets_for_times(client, list, 5000) ? -1 : 0;
    for (int i = 0; i < list->cnt && sum >= 0; i++)
        sum = list->elems[i].err || list->elems[i].offset < 0 ? -1 : sum + list->elems[i].offset;
    rd_kafka_topic_partition_list_destroy(list);
    return sum;
}

static long await_committed(long wanted) {
    for (double end = now() + PATIENCE_S; now() < end; usleep(20000)) {
        const struct rd_kafka_metadata *metadata;
        long sum = committed();
        if (sum >= wanted) return sum;
        /* The client would go on believing that a new topic does not exist. */
        if (sum < 0 && !rd_kafka_metadata(client, 0, topic, &metadata, 5000))
            rd_kafka_metadata_destroy(metadata);
    }
    die(asked.topic, "a partition has no leader, or lacks acknowledged records");
    return -1;
}

typedef const rd_kafka_topic_result_t **results_of(const rd_kafka_event_t *, size_t *);

static rd_kafka_event_t *await_event(rd_kafka_queue_t *queue) {
    rd_kafka_event_t *event = rd_kafka_queue_poll(queue, PATIENCE_S * 1000);
    if (!event) die(asked.topic, "no answer");
    check(asked.topic, rd_kafka_event_error(event));
    return event;
}

static void await_answer(rd_kafka_queue_t *queue, results_of *results) {
    size_t count;
    const rd_kafka_topic_result_t *result = results(await_event(queue), &count)[0];
    if (rd_kafka_topic_result_error(result))
        die(asked.topic, rd_kafka_topic_result_error_string(result));
}

static void create(void) {
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    rd_kafka_NewTopic_t *new = rd_kafka_NewTopic_new(asked.topic, asked.partitions,
                                                     asked.replicas ? -1 : 3, why, sizeof why);
    if (!new) die(asked.topic, why);
    if (asked.replicas < 0 || asked.replicas > 3) die("-R", "one to three replicas");
    for (int i = 0; asked.replicas && i < asked.partitions; i++) {
        int32_t brokers[] = {i % 3 + 1, (i + 1) % 3 + 1, (i + 2) % 3 + 1};
        if (rd_kafka_NewTopic_set_replica_assignment(new, i, brokers, asked.replicas, why, sizeof why))
            die(asked.topic, why);
    }
    for (int i = 0; i < asked.config_count; i++)
        rd_kafka_NewTopic_set_config(new, asked.configs[i], split(asked.configs[i]));
    rd_kafka_CreateTopics(client, &new, 1, nullptr, queue);
    await_answer(queue, rd_kafka_CreateTopics_result_topics);
    await_committed(0);
}

static void delete(void) {
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    rd_kafka_DeleteTopic_t *old = rd_kafka_DeleteTopic_new(asked.topic);
    rd_kafka_DeleteTopics(client, &old, 1, nullptr, queue);
    await_answer(queue, rd_kafka_DeleteTopics_result_topics);
}

static const rd_kafka_metadata_topic_t *describe(void) {
    const struct rd_kafka_metadata *metadata;
    await_committed(0);
    check(asked.topic, rd_kafka_metadata(client, 0, topic, &metadata, PATIENCE_S * 1000));
    if (!metadata->topic_cnt || !metadata->topics[0].partition_cnt) die(asked.topic, "not found");
    return metadata->topics;
}

static void print_leader(void) { printf("%d\n", describe()->partitions[0].leader); }

static void print_replicas(void) {
    const rd_kafka_metadata_topic_t *described = describe();
    for (int i = 0; i < described->partition_cnt; i++) {
        const rd_kafka_metadata_partition_t *it = &described->partitions[i];
        printf("{\"partition\": %d, \"in_sync\": %d, \"replicas\": [", it->id, it->isr_cnt);
        for (int n = 0; n < it->replica_cnt; n++) printf("%s%d", n ? ", " : "", it->replicas[n]);
        puts("]}");
    }
}

static void check_error(const char *what, const rd_kafka_error_t *error) {
    if (error) die(what, rd_kafka_error_string(error));
}

static void allow(void) {
    size_t count;
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    rd_kafka_AclBinding_t *acl = rd_kafka_AclBinding_new(
        RD_KAFKA_RESOURCE_TOPIC, asked.topic, RD_KAFKA_RESOURCE_PATTERN_PREFIXED, asked.principal,
        "*", RD_KAFKA_ACL_OPERATION_ALL, RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW, why, sizeof why);
    if (!acl) die("allow", why);
    rd_kafka_CreateAcls(client, &acl, 1, nullptr, queue);
    const rd_kafka_acl_result_t **all = rd_kafka_CreateAcls_result_acls(await_event(queue), &count);
    check_error("allow", rd_kafka_acl_result_error(all[0]));
}

/* --- writing --- */

static double due(long record) { return seen.start + record / asked.rate; }

static void count_latency(double latency) {
    seen.latencies[(int)fmin(log(fmax(latency * 1e6, 1)) / log(BUCKET_STEP), BUCKETS - 1)]++;
    seen.latency_max = fmax(seen.latency_max, latency);
}

static void print_slowest(void) {
    if (slowest.at)
        printf("{\"at\": %.6f, \"slowest_ms\": %.1f}\n", slowest.at, slowest.latency * 1e3);
}

static void keep_slowest(double latency) {
    double at = seconds_of(CLOCK_REALTIME) - latency;
    int is_new_second = floor(at) != floor(slowest.at);
    if (is_new_second) print_slowest();
    if (is_new_second || latency > slowest.latency) slowest.at = at, slowest.latency = latency;
}

static void time_ack(long record) {
    double at = now(), gap = at - seen.last_ack, latency = at - due(record);
    count_latency(latency);
    if (asked.prints_slowest) keep_slowest(latency);
    if (asked.prints_latencies)
        printf("{\"due\": %.6f, \"latency_ms\": %.3f}\n", due(record), latency * 1e3);
    double left = seen.start + asked.seconds - at;
    if (left > 0 && left < STEADY_SHARE * asked.seconds) seen.steady_acks++;
    seen.gap_max = fmax(seen.gap_max, gap);
    seen.last_ack = at;
    if (gap * 1e3 > asked.gap_ms)
        printf("{\"at\": %.3f, \"ms\": %.1f}\n", seconds_of(CLOCK_REALTIME) - gap, gap * 1e3);
}

static double percentile_ms(double part) {
    long bucket = 0, below = seen.latencies[0];
    while (below < part * seen.records && bucket < BUCKETS - 1) below += seen.latencies[++bucket];
    return pow(BUCKET_STEP, bucket + 0.5) / 1e3;
}

static void print_latencies(void) {
    printf(", \"p50_ms\": %.3f, \"p99_ms\": %.3f, \"p999_ms\": %.3f, \"max_ms\": %.3f",
           percentile_ms(0.5), percentile_ms(0.99), percentile_ms(0.999), seen.latency_max * 1e3);
}

static void delivered(rd_kafka_t *from, const rd_kafka_message_t *message, void *opaque) {
    (void)from, (void)opaque;
    if (seen.start && asked.in_flight) sem_post(&window);
    if (!seen.start) {
        check("first write", message->err);
    } else if (message->err) {
        if (!seen.failed++) fprintf(stderr, "load: %s\n", rd_kafka_err2str(message->err));
    } else {
        if (asked.rate) time_ack((long)message->_private);
        seen.bytes += message->len;
        seen.records++;
    }
}

static void *poll_for_ever(void *unused) {
    for (;;) rd_kafka_poll(client, 1000);
    return unused;
}

static void send_record(int partition, char *payload, long record) {
    long key = asked.keys ? lrand48() % asked.keys : 0;
    while (rd_kafka_produce(topic, partition, 0, payload, asked.size, asked.keys ? &key : nullptr,
                            asked.keys ? sizeof key : 0, (void *)record)) {
        rd_kafka_resp_err_t error = rd_kafka_last_error();
        if (error != RD_KAFKA_RESP_ERR__QUEUE_FULL) check("produce", error);
        usleep(1000);
    }
}

static void start_clock(void) {
    if (asked.waits) raise(SIGSTOP);
    seen.start = seen.last_ack = now();
}

/* Returns payloads. Each partition gets a record first, so that connecting is not timed. */
static char *begin_writing(void) {
    pthread_t poller;
    int *pool = calloc(POOL_BYTES + asked.size, 1);
    if (!pool) die("payloads", "out of memory");
    for (size_t i = 0; i < POOL_BYTES / sizeof *pool; i++) pool[i] = mrand48();
    await_committed(0);
    for (int i = 0; i < asked.partitions; i++) send_record(i, (char *)pool, 0);
    check("first write", rd_kafka_flush(client, PATIENCE_S * 1000));
    await_committed(asked.partitions);
    start_clock();
    if (pthread_create(&poller, nullptr, poll_for_ever, nullptr)) die("poller", "no thread");
    return (char *)pool;
}

/* Without -q, its deadline is the client's message.timeout.ms. */
static void await_acks(long sent) {
    double end = asked.in_flight ? now() + DRAIN_S : INFINITY;
    while (seen.records + seen.failed < sent && now() < end) usleep(500);
}

/* Leaves the JSON object open for what a verb has to add. */
static void print_totals(void) {
    printf("{\"records\": %ld, \"failed\": %ld, \"mb\": %.3f, \"seconds\": %.4f",
           (long)seen.records, (long)seen.failed, seen.bytes / 1e6, now() - seen.start);
}

static void burst(void) {
    char *pool = begin_writing();
    long sent = 0;
    for (; sent < asked.records && (sent % 256 || now() < seen.start + asked.seconds); sent++)
        send_record(RD_KAFKA_PARTITION_UA, pool + sent * asked.size % POOL_BYTES, sent);
    await_acks(sent);
    print_totals();
    double acked = now();
    await_committed(seen.records + asked.partitions);
    printf(", \"trail_s\": %.3f}\n", now() - acked);
}

static void stop(int number) { stopped = number; }

static void stream(void) {
    signal(SIGTERM, stop);
    sem_init(&window, 0, asked.in_flight);
    char *pool = begin_writing();
    long sent = 0;
    for (; sent < asked.rate * asked.seconds && !stopped; sent++) {
        if (asked.in_flight && (sem_wait(&window) || now() > seen.start + asked.seconds)) break;
        double early = due(sent) - now();
        /* Waking for each of 70,000 records a second would take much of a core. */
        if (early > 0) usleep(asked.rate > 2000 ? 1000 : early * 1e6);
        char *payload = pool + sent * asked.size % POOL_BYTES;
        if (asked.marks) memcpy(payload, &(double){due(sent)}, sizeof(double));
        send_record(RD_KAFKA_PARTITION_UA, payload, sent);
    }
    await_acks(sent);
    /* A late acknowledgement must not print its gap into this line. */
    flockfile(stdout);
    print_slowest();
    print_totals();
    printf(", \"unanswered\": %ld", sent - seen.records - seen.failed);
    print_latencies();
    printf(", \"records_s\": %.1f", seen.steady_acks / (STEADY_SHARE * asked.seconds));
    printf(", \"gap_max_ms\": %.3f}\n", seen.gap_max * 1e3);
}

/* --- transactions --- */

static pthread_barrier_t all_producers;
static pthread_mutex_t counting = PTHREAD_MUTEX_INITIALIZER;

static void require_delivery(rd_kafka_t *from, const rd_kafka_message_t *message, void *opaque) {
    (void)from, (void)opaque;
    check("write", message->err);
}

/* Returns how long the commit took, which includes sending the records. */
static double transact(rd_kafka_t *producer, rd_kafka_topic_t *to, int partition, char *payload) {
    /* A fixed pause could meet the expiry of the followers' fetches every time. */
    if (asked.idle_s) usleep(asked.idle_s * (1 + drand48()) * 1e6);
    if (!asked.batches_only) check_error("begin", rd_kafka_begin_transaction(producer));
    for (long i = 0; i < asked.records; i++) {
        if (asked.all_partitions) partition = i % asked.partitions;
        if (rd_kafka_produce(to, partition, 0, payload, asked.size, nullptr, 0, nullptr))
            check("produce", rd_kafka_last_error());
    }
    double began = now();
    if (asked.batches_only) check("flush", rd_kafka_flush(producer, PATIENCE_S * 1000));
    else check_error("commit", rd_kafka_commit_transaction(producer, -1));
    return now() - began;
}

static void *run_producer(void *producer) {
    const struct rd_kafka_metadata *metadata;
    rd_kafka_topic_t *to = rd_kafka_topic_new(producer, asked.topic, nullptr);
    char *payload = calloc(asked.size + 1, 1);
    if (!payload) die("payloads", "out of memory");
    check(asked.topic, rd_kafka_metadata(producer, 0, to, &metadata, PATIENCE_S * 1000));
    if (!asked.batches_only)
        check_error("init", rd_kafka_init_transactions(producer, PATIENCE_S * 1000));
    /* A partition's first transaction creates files, so it is not timed. */
    for (int i = 0; i < (asked.all_partitions ? 1 : asked.partitions); i++)
        transact(producer, to, i, payload);
    if (pthread_barrier_wait(&all_producers) == PTHREAD_BARRIER_SERIAL_THREAD) start_clock();
    pthread_barrier_wait(&all_producers);
    while (now() < seen.start + asked.seconds) {
        double latency = transact(producer, to, random() % asked.partitions, payload);
        pthread_mutex_lock(&counting);
        count_latency(latency);
        seen.bytes += asked.records * asked.size;
        seen.records++;
        pthread_mutex_unlock(&counting);
    }
    return nullptr;
}

/* In the result, `records` counts transactions. */
static void commit(void) {
    if (asked.producers < 1) die("-t", "at least one producer");
    pthread_t threads[asked.producers];
    await_committed(0);
    pthread_barrier_init(&all_producers, nullptr, asked.producers);
    for (int i = 0; i < asked.producers; i++) {
        char id[32];
        snprintf(id, sizeof id, "bench-%d", i);
        rd_kafka_conf_t *conf = rd_kafka_conf_dup(rd_kafka_conf(client));
        if (asked.batches_only) set(conf, "enable.idempotence", "true");
        else set(conf, "transactional.id", id);
        /* Without a callback to wake it, a commit would poll for its records every 10 ms. */
        rd_kafka_conf_set_dr_msg_cb(conf, require_delivery);
        rd_kafka_t *producer = rd_kafka_new(RD_KAFKA_PRODUCER, conf, why, sizeof why);
        if (!producer) die("producer", why);
        if (pthread_create(&threads[i], nullptr, run_producer, producer)) die("producer", "no thread");
    }
    for (int i = 0; i < asked.producers; i++) pthread_join(threads[i], nullptr);
    print_totals();
    print_latencies();
    puts("}");
}

/* In the result, `records` counts commits. */
static void commit_offsets(void) {
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_t *position = rd_kafka_topic_partition_list_add(list, asked.topic, 0);
    position->offset = 0;
    /* The first commit may have to wait until the cluster has created its offsets topic. */
    double end = now() + PATIENCE_S;
    for (rd_kafka_resp_err_t error; (error = rd_kafka_commit(client, list, 0)); usleep(100000))
        if (now() > end) check("first commit", error);
    for (start_clock(); now() < seen.start + asked.seconds; seen.records++) {
        double began = now();
        position->offset++;
        check("commit", rd_kafka_commit(client, list, 0));
        count_latency(now() - began);
    }
    print_totals();
    print_latencies();
    puts("}");
}

/* --- reading --- */

static void consumed(rd_kafka_message_t *message, void *opaque) {
    (void)opaque;
    check("read", message->err);
    seen.bytes += message->len;
    seen.records++;
}

/* Without a group, which would make the cluster create its offsets topic meanwhile. */
static void start_reading(rd_kafka_queue_t *queue, int64_t offset) {
    for (int i = 0; i < asked.partitions; i++)
        if (rd_kafka_consume_start_queue(topic, i, offset, queue))
            check("read", rd_kafka_last_error());
}

static void read_all(void) {
    long records = await_committed(1);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    seen.start = now();
    for (long wanted = records; now() < seen.start + asked.seconds; wanted += records) {
        start_reading(queue, 0);
        for (double end = now() + PATIENCE_S; seen.records < wanted;) {
            long before = seen.records;
            rd_kafka_consume_callback_queue(queue, 100, consumed, nullptr);
            if (seen.records > before) end = now() + PATIENCE_S;
            if (now() > end) die("read", "records are missing");
        }
        for (int i = 0; i < asked.partitions; i++) rd_kafka_consume_stop(topic, i);
    }
    print_totals();
    puts("}");
}

static void followed(rd_kafka_message_t *message, void *opaque) {
    check("read", message->err);
    if (asked.from_broker && rd_kafka_message_broker_id(message) != asked.from_broker) return;
    consumed(message, opaque);
    double age = seconds_of(CLOCK_REALTIME) - rd_kafka_message_timestamp(message, nullptr) / 1e3;
    if (asked.marks) {
        double due_at;
        if (message->len < sizeof due_at) die("-m", "a record has no mark");
        memcpy(&due_at, message->payload, sizeof due_at);
        age = now() - due_at;
    }
    count_latency(age);
}

static void follow(void) {
    await_committed(0);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    start_reading(queue, RD_KAFKA_OFFSET_END);
    for (seen.start = now(); now() < seen.start + asked.seconds;)
        rd_kafka_consume_callback_queue(queue, 100, followed, nullptr);
    print_totals();
    print_latencies();
    puts("}");
}

/* --- the client's own cost, with the loads of ../src/client/load.rs --- */

enum { POLL_RECORDS = 500 };

static long peak_kib(void) {
    char line[256];
    long kib = 0;
    FILE *status = fopen("/proc/self/status", "r");
    if (!status) die("/proc/self/status", "cannot be read");
    while (fgets(line, sizeof line, status)) sscanf(line, "VmHWM: %ld", &kib);
    fclose(status);
    return kib;
}

static void print_cost(double began) {
    printf("%.9f %.9f %ld\n", now() - began, seconds_of(CLOCK_PROCESS_CPUTIME_ID), peak_kib());
}

/* With copies, because the Rust producer also keeps nothing of the caller's. */
static void send_copies(char *value, long count) {
    for (long n = 0; n < count; n++) {
        while (rd_kafka_produce(topic, n % asked.partitions, RD_KAFKA_MSG_F_COPY, value, asked.size,
                                nullptr, 0, nullptr)) {
            rd_kafka_resp_err_t error = rd_kafka_last_error();
            if (error != RD_KAFKA_RESP_ERR__QUEUE_FULL) check("produce", error);
            rd_kafka_poll(client, 10);
        }
        if (n % POLL_RECORDS == 0) rd_kafka_poll(client, 0);
    }
    check("flush", rd_kafka_flush(client, PATIENCE_S * 1000));
}

static void produce(void) {
    char *value = malloc(asked.size + 1);
    if (!value) die("payloads", "out of memory");
    memset(value, 'x', asked.size);
    send_copies(value, asked.partitions);
    double began = now();
    send_copies(value, asked.records);
    print_cost(began);
}

static void take_records(rd_kafka_queue_t *queue, long left) {
    rd_kafka_message_t *batch[POLL_RECORDS];
    while (left > 0) {
        size_t wanted = left < POLL_RECORDS ? left : POLL_RECORDS;
        ssize_t count = rd_kafka_consume_batch_queue(queue, PATIENCE_S * 1000, batch, wanted);
        if (count <= 0) die("consume", "no record came in time");
        for (ssize_t at = 0; at < count; at++) {
            check("consume", batch[at]->err);
            if ((long)batch[at]->len != asked.size) die("consume", "a record has the wrong size");
            rd_kafka_message_destroy(batch[at]);
        }
        left -= count;
    }
}

static void consume(void) {
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    start_reading(queue, 0);
    take_records(queue, 1);
    double began = now();
    take_records(queue, asked.records - 1);
    print_cost(began);
}

/* Older versions stop fetching for up to a second when their queue is full. A queue that never
 * fills keeps that sleep out of the comparison, at a cost in memory. */
static void avoid_fetch_backoff(rd_kafka_conf_t *conf) {
    if (!rd_kafka_conf_set(conf, "fetch.queue.backoff.ms", "1", why, sizeof why)) return;
    set(conf, "queued.min.messages", "10000000");
    set(conf, "queued.max.messages.kbytes", "2097151");
}

/* --- the command line --- */

static rd_kafka_conf_t *parse(int argc, char **argv) {
    if (argc < 5) die("usage", "load VERB BOOTSTRAP TOPIC PARTITIONS [option]…");
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", argv[2]);
    asked.topic = argv[3];
    asked.partitions = atoi(argv[4]);
    optind = 5;
    for (int option; (option = getopt(argc, argv, "abpelmws:n:d:f:r:g:i:k:q:t:u:R:X:C:")) != -1;) {
        switch (option) {
        case 'a': asked.all_partitions = 1; break;
        case 'b': asked.batches_only = 1; break;
        case 'p': asked.prints_progress = 1; break;
        case 'e': asked.prints_slowest = 1; break;
        case 'l': asked.prints_latencies = 1; break;
        case 'm': asked.marks = 1; break;
        case 'w': asked.waits = 1; break;
        case 's': asked.size = atol(optarg); break;
        case 'n': asked.records = atol(optarg); break;
        case 'd': asked.seconds = atof(optarg); break;
        case 'r': asked.rate = atof(optarg); break;
        case 'g': asked.gap_ms = atof(optarg); break;
        case 'f': asked.from_broker = atoi(optarg); break;
        case 'i': asked.idle_s = atof(optarg); break;
        case 'R': asked.replicas = atoi(optarg); break;
        case 'k': asked.keys = atol(optarg); break;
        case 'q': asked.in_flight = atol(optarg); break;
        case 't': asked.producers = atoi(optarg); break;
        case 'u': asked.principal = optarg; break;
        case 'X': set(conf, optarg, split(optarg)); break;
        case 'C':
            if (asked.config_count == CONFIGS_MAX) die("-C", "too many");
            asked.configs[asked.config_count++] = optarg;
            break;
        default: exit(2);
        }
    }
    if (asked.marks && asked.rate && asked.size < (long)sizeof(double)) die("-m", "-s is too small");
    return conf;
}

static void *print_progress(void *unused) {
    for (double began = now();; usleep(100000)) {
        printf("{\"at_s\": %.3f, \"records\": %ld}\n", now() - began, (long)seen.records);
        fflush(stdout);
    }
    return unused;
}

int main(int argc, char **argv) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    rd_kafka_conf_t *conf = parse(argc, argv);
    const char *verb = argv[1];
    int produces = !strcmp(verb, "produce"), consumes = !strcmp(verb, "consume");
    int commits_offsets = !strcmp(verb, "offsets");
    int reads = consumes || commits_offsets || !strcmp(verb, "read") || !strcmp(verb, "follow");
    if (commits_offsets) set(conf, "group.id", asked.topic);
    if (!reads) rd_kafka_conf_set_dr_msg_cb(conf, produces ? require_delivery : delivered);
    if (consumes) avoid_fetch_backoff(conf);
    client = rd_kafka_new(reads ? RD_KAFKA_CONSUMER : RD_KAFKA_PRODUCER, conf, why, sizeof why);
    if (!client) die("client", why);
    topic = rd_kafka_topic_new(client, asked.topic, nullptr);

    pthread_t printer;
    if (asked.prints_progress && pthread_create(&printer, nullptr, print_progress, nullptr))
        die("printer", "no thread");
    if (!strcmp(verb, "read")) read_all();
    else if (!strcmp(verb, "follow")) follow();
    else if (!strcmp(verb, "await")) await_committed(asked.records);
    else if (!strcmp(verb, "create")) create();
    else if (!strcmp(verb, "delete")) delete();
    else if (!strcmp(verb, "leader")) print_leader();
    else if (!strcmp(verb, "replicas")) print_replicas();
    else if (!strcmp(verb, "allow")) allow();
    else if (!strcmp(verb, "commit")) commit();
    else if (!strcmp(verb, "burst")) burst();
    else if (!strcmp(verb, "stream")) stream();
    else if (commits_offsets) commit_offsets();
    else if (produces) produce();
    else if (consumes) consume();
    else die(verb, "no such verb");
    /* Taking the client down in order would only cost time. */
    fflush(stdout);
    _exit(0);
}
