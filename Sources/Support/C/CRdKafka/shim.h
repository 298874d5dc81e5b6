#pragma once

// Wrappers for librdkafka's variadic functions and macros, which Swift cannot call directly.

#include <librdkafka/rdkafka.h>
#include <librdkafka/rdkafka_mock.h>
#include <stdint.h>

// Queues a copy of one record. librdkafka becomes the owner of `headers` only if the call succeeds.
static inline rd_kafka_resp_err_t orchestra_produce(rd_kafka_t *handle, rd_kafka_topic_t *topic, int32_t partition,
                                                    const void *key, size_t key_length, const void *value,
                                                    size_t value_length, rd_kafka_headers_t *headers,
                                                    void *opaque) {
    return rd_kafka_producev(handle, RD_KAFKA_V_RKT(topic), RD_KAFKA_V_PARTITION(partition),
                             RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY), RD_KAFKA_V_KEY(key, key_length),
                             RD_KAFKA_V_VALUE((void *)value, value_length), RD_KAFKA_V_HEADERS(headers),
                             RD_KAFKA_V_OPAQUE(opaque), RD_KAFKA_V_END);
}

// Topic ids need the DescribeTopics API of librdkafka 2.3. Its functions are declared as weak symbols, so that one
// executable runs with any version of the library, regardless of the version that it was compiled against.
struct rd_kafka_TopicCollection_s;
struct rd_kafka_TopicDescription_s;
struct rd_kafka_TopicPartitionInfo_s;
struct rd_kafka_Uuid_s;

#define ORCHESTRA_WEAK __attribute__((weak))
ORCHESTRA_WEAK struct rd_kafka_TopicCollection_s *rd_kafka_TopicCollection_of_topic_names(const char **, size_t);
ORCHESTRA_WEAK void rd_kafka_TopicCollection_destroy(struct rd_kafka_TopicCollection_s *);
ORCHESTRA_WEAK void rd_kafka_DescribeTopics(rd_kafka_t *, const struct rd_kafka_TopicCollection_s *,
                                            const rd_kafka_AdminOptions_t *, rd_kafka_queue_t *);
ORCHESTRA_WEAK const rd_kafka_event_t *rd_kafka_event_DescribeTopics_result(rd_kafka_event_t *);
ORCHESTRA_WEAK const struct rd_kafka_TopicDescription_s **rd_kafka_DescribeTopics_result_topics(
    const rd_kafka_event_t *, size_t *);
ORCHESTRA_WEAK const char *rd_kafka_TopicDescription_name(const struct rd_kafka_TopicDescription_s *);
ORCHESTRA_WEAK const rd_kafka_error_t *rd_kafka_TopicDescription_error(const struct rd_kafka_TopicDescription_s *);
ORCHESTRA_WEAK const struct rd_kafka_TopicPartitionInfo_s **rd_kafka_TopicDescription_partitions(
    const struct rd_kafka_TopicDescription_s *, size_t *);
ORCHESTRA_WEAK const struct rd_kafka_Uuid_s *rd_kafka_TopicDescription_topic_id(
    const struct rd_kafka_TopicDescription_s *);
ORCHESTRA_WEAK int64_t rd_kafka_Uuid_most_significant_bits(const struct rd_kafka_Uuid_s *);
ORCHESTRA_WEAK int64_t rd_kafka_Uuid_least_significant_bits(const struct rd_kafka_Uuid_s *);

// Returns whether the loaded library can describe topics. The next two functions may be called only if it can.
static inline int orchestra_has_topic_ids(void) { return rd_kafka_DescribeTopics != NULL; }

// Sends a DescribeTopics request. It never creates a topic.
static inline void orchestra_describe_topics(rd_kafka_t *handle, char *const *names, size_t count,
                                             const rd_kafka_AdminOptions_t *options, rd_kafka_queue_t *queue) {
    struct rd_kafka_TopicCollection_s *topics = rd_kafka_TopicCollection_of_topic_names((const char **)names, count);
    rd_kafka_DescribeTopics(handle, topics, options, queue);
    rd_kafka_TopicCollection_destroy(topics);
}

// One topic of a DescribeTopics result. `name` is valid until the event is destroyed.
typedef struct {
    const char *name;
    rd_kafka_resp_err_t error;
    size_t partition_count;
    int64_t id_high, id_low;
} orchestra_topic_description;

// Returns the topic at `index`. Its name is NULL if the result has fewer topics.
static inline orchestra_topic_description orchestra_described_topic(rd_kafka_event_t *event, size_t index) {
    orchestra_topic_description topic = {0};
    size_t count = 0;
    const struct rd_kafka_TopicDescription_s **topics =
        rd_kafka_DescribeTopics_result_topics(rd_kafka_event_DescribeTopics_result(event), &count);
    if (index >= count) return topic;
    topic.name = rd_kafka_TopicDescription_name(topics[index]);
    topic.error = rd_kafka_error_code(rd_kafka_TopicDescription_error(topics[index]));
    rd_kafka_TopicDescription_partitions(topics[index], &topic.partition_count);
    const struct rd_kafka_Uuid_s *id = rd_kafka_TopicDescription_topic_id(topics[index]);
    topic.id_high = rd_kafka_Uuid_most_significant_bits(id);
    topic.id_low = rd_kafka_Uuid_least_significant_bits(id);
    return topic;
}

// Makes the mock cluster fail the next `count` requests of type `api_key` with `error`. Only tests use it.
static inline void orchestra_mock_fail_requests(rd_kafka_mock_cluster_t *cluster, int16_t api_key, size_t count,
                                                rd_kafka_resp_err_t error) {
    for (size_t i = 0; i < count; i++) rd_kafka_mock_push_request_errors(cluster, api_key, 1, error);
}
