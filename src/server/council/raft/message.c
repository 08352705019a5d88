/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/message.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "council.pb-c.h"

#define VOTE_VERSION 2 /* Version of libraft's structs that have pre_vote. */
#define VOTERS_MAX 64u

typedef Mcomp__Council__V1__Message Message;

/* ---- encoding ---- */

static struct outgoing *encode_append(Message *message, const struct raft_append_entries *from,
                                      const struct store *store)
{
    Mcomp__Council__V1__Append append = MCOMP__COUNCIL__V1__APPEND__INIT;
    Mcomp__Council__V1__Entry *entries = calloc(from->n_entries + 1, sizeof *entries);
    Mcomp__Council__V1__Entry **list = calloc(from->n_entries + 1, sizeof(void *));
    struct outgoing *out = NULL;
    bool ok = entries && list;
    for (unsigned i = 0; ok && i < from->n_entries; i++) {
        const struct store_entry *entry = store_get(store, from->prev_log_index + 1 + i);
        ok = entry != NULL;
        if (!ok)
            break;
        mcomp__council__v1__entry__init(&entries[i]);
        entries[i].term = entry->term;
        entries[i].type = entry->type;
        entries[i].bytes = (ProtobufCBinaryData){entry->bytes.count, entry->bytes.data};
        list[i] = &entries[i];
    }
    if (ok) {
        append.previous_index = from->prev_log_index;
        append.previous_term = from->prev_log_term;
        append.adopted = from->leader_commit;
        append.n_entries = from->n_entries;
        append.entries = list;
        message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_APPEND;
        message->append = &append;
        message->term = from->term;
        out = outgoing_message(&message->base);
    }
    free(entries);
    free(list);
    return out;
}

static struct outgoing *encode_install(Message *message, const struct raft_install_snapshot *from,
                                       const struct store *store)
{
    const struct store_snapshot *snapshot = &store->snapshot;
    Mcomp__Council__V1__Install install = MCOMP__COUNCIL__V1__INSTALL__INIT;
    if (snapshot->index == 0)
        return NULL;
    install.index = snapshot->index;
    install.term = snapshot->term;
    install.voters_index = snapshot->voters_index;
    install.voters = (ProtobufCBinaryData){snapshot->voters.count, snapshot->voters.data};
    install.bytes = (ProtobufCBinaryData){snapshot->bytes.count, snapshot->bytes.data};
    message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_INSTALL;
    message->install = &install;
    message->term = from->term;
    return outgoing_message(&message->base);
}

static struct outgoing *encode_vote_request(Message *message, const struct raft_request_vote *from)
{
    Mcomp__Council__V1__AskVote ask = MCOMP__COUNCIL__V1__ASK_VOTE__INIT;
    ask.last_index = from->last_log_index;
    ask.last_term = from->last_log_term;
    ask.first_ask = from->pre_vote;
    ask.replaces = from->disrupt_leader;
    message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_ASK_VOTE;
    message->ask_vote = &ask;
    message->term = from->term;
    return outgoing_message(&message->base);
}

static struct outgoing *encode_vote(Message *message, const struct raft_request_vote_result *from)
{
    Mcomp__Council__V1__Vote vote = MCOMP__COUNCIL__V1__VOTE__INIT;
    vote.granted = from->vote_granted;
    vote.first_ask = from->pre_vote;
    message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_VOTE;
    message->vote = &vote;
    message->term = from->term;
    return outgoing_message(&message->base);
}

static struct outgoing *encode_append_result(Message *message, const struct raft_append_entries_result *from)
{
    Mcomp__Council__V1__Appended appended = MCOMP__COUNCIL__V1__APPENDED__INIT;
    appended.refused = from->rejected;
    appended.last_index = from->last_log_index;
    message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_APPENDED;
    message->appended = &appended;
    message->term = from->term;
    return outgoing_message(&message->base);
}

static struct outgoing *encode_timeout_now(Message *message, const struct raft_timeout_now *from)
{
    Mcomp__Council__V1__TakeOver take = MCOMP__COUNCIL__V1__TAKE_OVER__INIT;
    take.last_index = from->last_log_index;
    take.last_term = from->last_log_term;
    message->kind_case = MCOMP__COUNCIL__V1__MESSAGE__KIND_TAKE_OVER;
    message->take_over = &take;
    message->term = from->term;
    return outgoing_message(&message->base);
}

struct outgoing *raft_message_encode(const struct raft_message *message, const struct store *store, uint32_t sync_ms)
{
    Message to = MCOMP__COUNCIL__V1__MESSAGE__INIT;
    to.to = message->server_id;
    to.version = store->version;
    to.sync_ms = sync_ms;
    switch (message->type) {
    case RAFT_APPEND_ENTRIES:
        return encode_append(&to, &message->append_entries, store);
    case RAFT_APPEND_ENTRIES_RESULT:
        return encode_append_result(&to, &message->append_entries_result);
    case RAFT_REQUEST_VOTE:
        return encode_vote_request(&to, &message->request_vote);
    case RAFT_REQUEST_VOTE_RESULT:
        return encode_vote(&to, &message->request_vote_result);
    case RAFT_INSTALL_SNAPSHOT:
        return encode_install(&to, &message->install_snapshot, store);
    case RAFT_TIMEOUT_NOW:
        return encode_timeout_now(&to, &message->timeout_now);
    }
    return NULL;
}

struct outgoing *raft_message_encode_heartbeat(uint64_t to, uint64_t version, uint32_t sync_ms,
                                               const struct log_progress *progress)
{
    Message message = MCOMP__COUNCIL__V1__MESSAGE__INIT;
    Mcomp__Council__V1__Progress fields = MCOMP__COUNCIL__V1__PROGRESS__INIT;
    message.to = to;
    message.version = version;
    message.sync_ms = sync_ms;
    if (progress) {
        fields.last_index = progress->last_index;
        fields.last_term = progress->last_term;
        fields.applied = progress->applied;
        fields.checksum = progress->checksum;
        message.term = progress->term;
        message.progress = &fields;
    }
    return outgoing_message(&message.base);
}

/* ---- decoding ---- */

bool message_is_configuration(const void *bytes, size_t count)
{
    const uint8_t *at = bytes;
    if (count < 9 || at[0] != 1)
        return false;
    uint64_t voters = le64_get(at + 1);
    at += 9;
    count -= 9;
    for (uint64_t i = 0; i < voters; i++) {
        /* each server is encoded as id, name and role */
        const uint8_t *end = count > 9 ? memchr(at + 8, 0, count - 9) : NULL;
        if (!end || i == VOTERS_MAX)
            return false;
        count -= (size_t)(end + 2 - at);
        at = end + 2;
    }
    return voters > 0;
}

static bool decode_entries(struct raft_append_entries *to, const Mcomp__Council__V1__Append *from)
{
    if (from->n_entries == 0)
        return true;
    to->entries = calloc(from->n_entries, sizeof *to->entries);
    bool ok = to->entries != NULL;
    for (size_t i = 0; ok && i < from->n_entries; i++) {
        const Mcomp__Council__V1__Entry *entry = from->entries[i];
        ok = entry->term > 0 && entry->type >= RAFT_COMMAND && entry->type <= RAFT_CHANGE &&
             (entry->type != RAFT_CHANGE || message_is_configuration(entry->bytes.data, entry->bytes.len));
        to->entries[i] = (struct raft_entry){
            .term = entry->term, .type = entry->type, .buf = {.base = entry->bytes.data, .len = entry->bytes.len}};
    }
    to->n_entries = (unsigned)from->n_entries;
    return ok;
}

static bool decode_append(struct raft_message *to, const Message *from)
{
    const Mcomp__Council__V1__Append *append = from->append;
    to->type = RAFT_APPEND_ENTRIES;
    to->append_entries = (struct raft_append_entries){.term = from->term,
                                                      .prev_log_index = append->previous_index,
                                                      .prev_log_term = append->previous_term,
                                                      .leader_commit = append->adopted};
    return (append->previous_index == 0) == (append->previous_term == 0) && decode_entries(&to->append_entries, append);
}

static bool decode_install(struct raft_message *to, const Message *from)
{
    const Mcomp__Council__V1__Install *install = from->install;
    const struct raft_buffer voters = {.base = install->voters.data, .len = install->voters.len};
    struct raft_install_snapshot *snapshot = &to->install_snapshot;
    to->type = RAFT_INSTALL_SNAPSHOT;
    *snapshot = (struct raft_install_snapshot){.term = from->term,
                                               .last_index = install->index,
                                               .last_term = install->term,
                                               .conf_index = install->voters_index};
    if (install->index == 0 || install->term == 0 || !message_is_configuration(voters.base, voters.len))
        return false;
    snapshot->data = (struct raft_buffer){.base = raft_malloc(install->bytes.len + 1), .len = install->bytes.len};
    if (!snapshot->data.base || raft_configuration_decode(&voters, &snapshot->conf) != 0) {
        raft_free(snapshot->data.base);
        return false;
    }
    if (install->bytes.len)
        memcpy(snapshot->data.base, install->bytes.data, install->bytes.len);
    return true;
}

static bool decode_message(struct raft_message *to, const Message *from)
{
    switch (from->kind_case) {
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_ASK_VOTE:
        to->type = RAFT_REQUEST_VOTE;
        to->request_vote = (struct raft_request_vote){.version = VOTE_VERSION,
                                                      .term = from->term,
                                                      .last_log_index = from->ask_vote->last_index,
                                                      .last_log_term = from->ask_vote->last_term,
                                                      .disrupt_leader = from->ask_vote->replaces,
                                                      .pre_vote = from->ask_vote->first_ask};
        return true;
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_VOTE:
        to->type = RAFT_REQUEST_VOTE_RESULT;
        to->request_vote_result = (struct raft_request_vote_result){.version = VOTE_VERSION,
                                                                    .term = from->term,
                                                                    .vote_granted = from->vote->granted,
                                                                    .pre_vote = from->vote->first_ask};
        return true;
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_APPENDED:
        to->type = RAFT_APPEND_ENTRIES_RESULT;
        to->append_entries_result = (struct raft_append_entries_result){.version = VOTE_VERSION,
                                                                        .term = from->term,
                                                                        .rejected = from->appended->refused,
                                                                        .last_log_index = from->appended->last_index};
        /* libraft asserts this, but releases up to 0.4 may send an uninitialized index */
        if (from->appended->refused && from->appended->last_index >= from->appended->refused)
            to->append_entries_result.last_log_index = from->appended->refused - 1;
        return true;
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_TAKE_OVER:
        to->type = RAFT_TIMEOUT_NOW;
        to->timeout_now = (struct raft_timeout_now){.term = from->term,
                                                    .last_log_index = from->take_over->last_index,
                                                    .last_log_term = from->take_over->last_term};
        return true;
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_APPEND:
        return decode_append(to, from);
    case MCOMP__COUNCIL__V1__MESSAGE__KIND_INSTALL:
        return decode_install(to, from);
    default:
        return false;
    }
}

bool raft_message_decode(struct message_in *in, uint64_t self, const uint8_t *body, size_t bytes)
{
    *in = (struct message_in){0};
    Message *message = mcomp__council__v1__message__unpack(NULL, bytes, body);
    if (!message)
        return false;
    in->unpacked = message;
    in->version = message->version;
    in->sync_ms = message->sync_ms;
    const Mcomp__Council__V1__Progress *progress = message->progress;
    in->has_progress = progress != NULL;
    if (progress)
        in->progress = (struct log_progress){message->term, progress->last_index, progress->last_term,
                                             progress->applied, progress->checksum};
    in->is_empty = message->to != self || message->kind_case == MCOMP__COUNCIL__V1__MESSAGE__KIND__NOT_SET;
    in->is_blank = message->to == self && message->kind_case == MCOMP__COUNCIL__V1__MESSAGE__KIND__NOT_SET;
    if (in->is_empty || (message->term > 0 && decode_message(&in->message, message)))
        return true;
    message_free(in);
    return false;
}

void message_free(struct message_in *in)
{
    if (in->message.type == RAFT_APPEND_ENTRIES)
        free(in->message.append_entries.entries);
    mcomp__council__v1__message__free_unpacked(in->unpacked, NULL);
    *in = (struct message_in){0};
}

void message_discard(struct message_in *in)
{
    if (in->message.type == RAFT_INSTALL_SNAPSHOT) {
        raft_free(in->message.install_snapshot.data.base);
        raft_configuration_close(&in->message.install_snapshot.conf);
    }
    message_free(in);
}
