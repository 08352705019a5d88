/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/jobs/job_message.h"

#include <string.h>

#include "base/name.h"
#include "server/gateway/methods/values.h"

_Static_assert(NAME_LENGTH_MAX <= TOKEN_NAME_BYTES_MAX, "a token can hold the name of any queue");
_Static_assert((int)MCOMP_JOB_WAITING == (int)MCOMP__API__V1__JOB_STATE__JOB_STATE_READY &&
                   (int)MCOMP_JOB_DELAYED == (int)MCOMP__API__V1__JOB_STATE__JOB_STATE_DELAYED &&
                   (int)MCOMP_JOB_TAKEN == (int)MCOMP__API__V1__JOB_STATE__JOB_STATE_LEASED &&
                   (int)MCOMP_JOB_FAILED == (int)MCOMP__API__V1__JOB_STATE__JOB_STATE_FAILED,
               "job states have the same numbers in libmcomp and in the API");

void api_job_init(struct api_job *to, const char *queue, const struct mcomp_job *job)
{
    mcomp__api__v1__job__init(&to->message);
    to->message.id = (int64_t)job->number;
    to->message.value = value_to_message(&to->value, &job->value);
    to->message.attempts = (int32_t)job->attempts;
    to->message.state = (Mcomp__Api__V1__JobState)job->state;
    to->message.ready_in_ms = (int64_t)job->due_ms;
    to->message.queue = (ProtobufCBinaryData){strlen(queue), (uint8_t *)queue};
}

void api_job_add_token(struct api_job *to, uint64_t queue_id, const struct mcomp_job *job)
{
    struct token token = {.kind = TOKEN_JOB,
                          .numbers = {[JOB_TOKEN_QUEUE_ID] = queue_id,
                                      [JOB_TOKEN_ID] = job->number,
                                      [JOB_TOKEN_LEASE] = job->token,
                                      [JOB_TOKEN_ATTEMPTS] = job->attempts,
                                      [JOB_TOKEN_FAILED] = job->state == MCOMP_JOB_FAILED}};
    memcpy(token.name, to->message.queue.data, to->message.queue.len);
    to->message.job_token = token_format(&token, to->token);
}
