/* SPDX-License-Identifier: Apache-2.0 */
/** A web service that stores its sessions in the grid. Start it on several ports: every process sees all sessions, and
 *  any of them may be killed.
 *
 *      sessions PORT */
#include <inttypes.h>
#include <mcomp_dict.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

enum { LIFETIME_MS = 30 * 60 * 1000, ID_BYTES = 32 };

static struct mcomp_error error;
static struct mcomp_dict *sessions; /* maps a session id to its number of visits */

/* Counts a visit. Creates a new session id for a new visitor, or if the session has expired. */
static enum mcomp_status visit(const char *request, char id[ID_BYTES + 1], struct mcomp_value *visits)
{
    uint64_t random[2];
    const char *cookie = strstr(request, "session=");
    enum mcomp_status status = MCOMP_NOT_FOUND;
    if (cookie && sscanf(cookie, "session=%32[0-9a-f]", id) == 1 && strlen(id) == ID_BYTES)
        status = mcomp_dict_renew(sessions, id, ID_BYTES, LIFETIME_MS, NULL, MCOMP_TIMEOUT_DEFAULT, &error);
    if (status == MCOMP_NOT_FOUND) {
        if (getrandom(random, sizeof random, 0) != sizeof random)
            abort();
        snprintf(id, ID_BYTES + 1, "%016" PRIx64 "%016" PRIx64, random[0], random[1]);
    } else if (status != MCOMP_OK) {
        return status;
    }
    return mcomp_dict_add(sessions, id, ID_BYTES, mcomp_integer(1), LIFETIME_MS, visits, MCOMP_TIMEOUT_DEFAULT, &error);
}

static void serve(int connection)
{
    char request[8192], id[ID_BYTES + 1];
    struct mcomp_value visits = {0};
    ssize_t bytes = recv(connection, request, sizeof request - 1, 0);
    if (bytes <= 0)
        return;
    request[bytes] = '\0';
    if (visit(request, id, &visits) == MCOMP_OK) {
        dprintf(connection,
                "HTTP/1.0 200 OK\r\nSet-Cookie: session=%s; HttpOnly; SameSite=Lax\r\n\r\nvisit %" PRId64 "\n", id,
                visits.integer);
    } else {
        fprintf(stderr, "%s\n", error.text);
        dprintf(connection, "HTTP/1.0 503 Service Unavailable\r\n\r\ntry again later\n");
    }
}

int main(int argc, char **argv)
{
    const int yes = 1;
    const struct timeval a_second = {.tv_sec = 1};
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), connection;
    struct mcomp *grid;
    if (argc != 2)
        return fprintf(stderr, "usage: sessions PORT\n"), 2;
    if (mcomp_open(&grid, NULL, NULL, &error) != MCOMP_OK ||
        mcomp_dict_open(grid, "sessions", NULL, &sessions, MCOMP_TIMEOUT_DEFAULT, &error) != MCOMP_OK)
        return fprintf(stderr, "%s\n", error.text), 1;
    address.sin_port = htons((uint16_t)strtoul(argv[1], NULL, 10));
    if (listener < 0)
        return perror("cannot create a socket"), 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 128) < 0)
        return perror("cannot listen"), 1;
    signal(SIGPIPE, SIG_IGN); /* a client may disconnect before the response */
    while ((connection = accept(listener, NULL, NULL)) >= 0) {
        /* do not wait forever for an idle client */
        setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &a_second, sizeof a_second);
        serve(connection);
        close(connection);
    }
    return perror("cannot accept"), 1;
}
