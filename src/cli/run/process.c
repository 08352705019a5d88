/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/run/process.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

const struct config_endpoint *process_get_address(const struct config *config, struct daemon_id daemon)
{
    if (daemon.node >= config_listed_nodes(config))
        return NULL;
    const struct config_node *node = &config->node[daemon.node];
    const struct config_endpoint *addresses[2][2] = {{&node->address, &node->snapshot_address},
                                                     {&node->second_address, &node->second_snapshot_address}};
    const struct config_endpoint *address = addresses[daemon.is_second][daemon.is_snapd];
    return address->host[0] ? address : NULL;
}

const char *process_format_daemon(struct daemon_id daemon, char name[DAEMON_NAME_BYTES])
{
    snprintf(name, DAEMON_NAME_BYTES, "%s-%" PRIu32 "%s", daemon.is_snapd ? "mcomp-snapd" : "mcompd", daemon.node,
             daemon.is_second ? "-second" : "");
    return name;
}

/** Stores the absolute path of DIRECTORY/NAME in `path`. Returns false if that is not an executable. */
static bool find_in_directory(const char *directory, size_t directory_bytes, const char *name, char path[PATH_MAX])
{
    char candidate[PATH_MAX];
    return snprintf(candidate, sizeof candidate, "%.*s/%s", (int)directory_bytes, directory, name) <
               (int)sizeof candidate &&
           access(candidate, X_OK) == 0 && realpath(candidate, path);
}

static enum mcomp_status find_program(const char *name, const char *path_in_build, char path[PATH_MAX], struct err *err)
{
    char self[PATH_MAX];
    if (realpath("/proc/self/exe", self)) {
        size_t bytes = (size_t)(strrchr(self, '/') - self);
        if (find_in_directory(self, bytes, name, path) || find_in_directory(self, bytes, path_in_build, path))
            return MCOMP_OK;
    }
    for (const char *entry = getenv("PATH"); entry && *entry; entry += strspn(entry, ":")) {
        size_t bytes = strcspn(entry, ":");
        if (bytes > 0 && find_in_directory(entry, bytes, name, path))
            return MCOMP_OK;
        entry += bytes;
    }
    return err_set(err, MCOMP_NOT_FOUND, "%s is neither next to mcomp nor in PATH: install or build it", name);
}

enum mcomp_status process_find_programs(struct daemon_programs *programs, struct err *err)
{
    enum mcomp_status code = find_program("mcompd", "../server/mcompd", programs->server, err);
    return code == MCOMP_OK ? find_program("mcomp-snapd", "../snapd/mcomp-snapd", programs->snapd, err) : code;
}

pid_t process_fork(void)
{
    static const char *const variables[] = {"MCOMP_URL", "MCOMP_CONFIG",  "MCOMP_CA",      "MCOMP_CERT",
                                            "MCOMP_KEY", "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"};
    pid_t parent = getpid(), child = fork();
    sigset_t blocked;
    if (child != 0)
        return child;
    if (prctl(PR_SET_PDEATHSIG, (long)SIGKILL, 0L, 0L, 0L) != 0 || getppid() != parent)
        _exit(EXIT_FAILURE);
    for (size_t i = 0; i < sizeof variables / sizeof *variables; i++)
        unsetenv(variables[i]);
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGHUP); /* a reload during startup stays pending, instead of killing the daemon */
    sigprocmask(SIG_SETMASK, &blocked, NULL);
    return 0;
}

_Noreturn void process_exec_daemon(const struct daemon_programs *programs, const char *config_path,
                                   struct daemon_id daemon, const char *listen, uint32_t metrics_port)
{
    const char *program = daemon.is_snapd ? programs->snapd : programs->server;
    char node[16], port[32];
    const char *arguments[10] = {program, "--config", config_path}, **next = arguments + 3;
    snprintf(node, sizeof node, "%" PRIu32, daemon.node);
    snprintf(port, sizeof port, "--metrics-port=%" PRIu32, metrics_port);
    if (listen) {
        *next++ = "--listen";
        *next++ = listen;
    }
    if (metrics_port)
        *next++ = port;
    *next++ = "--node";
    *next++ = node;
    *next = daemon.is_second ? "--second" : NULL;
    execv(program, (char *const *)arguments);
    perror(program);
    _exit(EXIT_FAILURE);
}

void process_describe_exit(const char *name, int status, struct err *err)
{
    if (WIFSIGNALED(status))
        err_set(err, MCOMP_ABORTED, "%s was killed by signal %d (%s)", name, WTERMSIG(status),
                strsignal(WTERMSIG(status)));
    else
        err_set(err, MCOMP_ABORTED, WEXITSTATUS(status) == 0 ? "%s has exited" : "%s failed", name);
}
