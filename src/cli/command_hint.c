/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/command_hint.h"

#include <stdio.h>
#include <string.h>

#include "base/suggest.h"
#include "cli/cli.h"

/** Actions with similar meanings, here and in other tools. The first that a group has is suggested. */
static const char *const synonyms[] = {
    " put append write set mset hset setex setnx insert update push enqueue send publish ",
    " remove reset drop delete del hdel rm unset unlink ",
    " get read show peek mget hget cat tail ",
    " list ls keys scan ",
    " status show info stats count size len ",
    " add incr incrby inc increment decr ",
    " create now new make ",
    " clear flush truncate purge ",
    " renew expire touch ",
    " take now pop dequeue ",
    " save export dump ",
    " load import ",
    " grow resize ",
};

/** Returns the rest of a command's name after the group, or NULL if it is in another group. */
static const char *action_in_group(const char *name, const char *group)
{
    size_t length = strlen(group);
    return strncmp(name, group, length) == 0 && name[length] == ' ' ? name + length + 1 : NULL;
}

static const char *find_word(const char *list, const char *word)
{
    char padded[SUGGEST_WORD_MAX];
    snprintf(padded, sizeof padded, " %s ", word);
    return strstr(list, padded);
}

static const char *find_synonym(const char *group, const char *list)
{
    const char *best = NULL, *best_at = NULL;
    for (size_t i = 0; cli_commands[i]; i++) {
        const char *action = action_in_group(cli_commands[i]->name, group),
                   *at = action ? find_word(list, action) : NULL;
        if (at && (!best || at < best_at)) {
            best = cli_commands[i]->name;
            best_at = at;
        }
    }
    return best;
}

const char *command_hint(const char *group, const char *action)
{
    struct suggestion nearest = {0};
    const char *name = NULL;
    /* A known word is not a misspelling, however close "set" is to "get". */
    for (size_t i = 0; i < sizeof synonyms / sizeof *synonyms; i++)
        if (find_word(synonyms[i], action))
            return find_synonym(group, synonyms[i]);
    for (size_t i = 0; cli_commands[i]; i++) {
        const char *known = action_in_group(cli_commands[i]->name, group);
        if (!known)
            continue;
        suggest_consider(&nearest, action, known);
        name = nearest.word == known ? cli_commands[i]->name : name;
    }
    return name;
}
