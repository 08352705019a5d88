/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/runner.h"

#include <stdio.h>
#include <string.h>

#define OR_REPLACE "; if the machine is gone for good, run 'mcomp machine replace $H NEW_HOST'"
/* Starting `mcomp dev` again would delete the data. */
#define KILL_DEV_SERVER "end that mcompd process with 'kill -KILL', and it restarts with its data"

/* $H is the host, $P its pod, $S its StatefulSet, and $K is kubectl with the pod's namespace. RUNNER_UNKNOWN has the
 * defaults, and RUNNER_KUBERNETES those for RUNNER_HELM. */
static const char *const templates[REMEDIES][RUNNERS] = {
    [REMEDY_START_MACHINE][RUNNER_UNKNOWN] = ("start $H and its servers, or repair its network" OR_REPLACE),
    [REMEDY_START_MACHINE][RUNNER_SYSTEMD] =
        ("start or reconnect $H, and run 'systemctl start mcomp' there" OR_REPLACE),
    [REMEDY_START_MACHINE][RUNNER_COMPOSE] =
        "run 'docker compose up --detach $H'; 'docker compose logs $H' shows why it stopped",
    [REMEDY_START_MACHINE][RUNNER_KUBERNETES] =
        ("run '$K describe pod $P' to see why it does not run; if there is no such pod, check the replicas and events in "
         "'$K describe statefulset $S'"),
    [REMEDY_START_MACHINE][RUNNER_CONTAINER] = "start the container of $H; 'docker ps --all' lists it",

    [REMEDY_START_GRID][RUNNER_UNKNOWN] = "start the servers, or check this client's addresses and network",
    [REMEDY_START_GRID][RUNNER_SYSTEMD] = "run 'systemctl start mcomp' on each machine, or check this client's network",
    [REMEDY_START_GRID][RUNNER_COMPOSE] = "run 'docker compose up --detach'",
    [REMEDY_START_GRID][RUNNER_KUBERNETES] = "run '$K describe pods' to see why they do not run",
    [REMEDY_START_GRID][RUNNER_DEV] =
        ("if 'mcomp dev' still runs, " KILL_DEV_SERVER "; otherwise start 'mcomp dev' again"),

    [REMEDY_READ_LOG][RUNNER_UNKNOWN] = "read the log on $H, and start the process again",
    [REMEDY_READ_LOG][RUNNER_SYSTEMD] = "run 'journalctl --unit mcomp' on $H to see why",
    [REMEDY_READ_LOG][RUNNER_COMPOSE] = "run 'docker compose logs $H' to see why",
    [REMEDY_READ_LOG][RUNNER_KUBERNETES] = "run '$K logs $P' to see why",
    [REMEDY_READ_LOG][RUNNER_CONTAINER] = "read its container's log with 'docker logs', and start it again",
    [REMEDY_READ_LOG][RUNNER_DEV] = ("read the output of 'mcomp dev'; if the server hangs, " KILL_DEV_SERVER),

    [REMEDY_FREE_DISK][RUNNER_UNKNOWN] = "free space on that disk or enlarge it, but delete no journal or state file",
    [REMEDY_FREE_DISK][RUNNER_COMPOSE] =
        "free space on the disk with the volumes of $H; 'docker system df' shows what uses it",
    [REMEDY_FREE_DISK][RUNNER_KUBERNETES] = "enlarge the volume claim of $P; '$K get pvc' lists it",

    [REMEDY_REPAIR_DISK][RUNNER_UNKNOWN] = ("check that disk and the kernel's log, and repair or replace the disk; "
                                            "if you mount it again, restart the servers on $H"),
    [REMEDY_REPAIR_DISK][RUNNER_SYSTEMD] = ("check that disk and the kernel's log, and repair or replace the disk; "
                                            "if you mount it again, run 'systemctl restart mcomp' on $H"),
    [REMEDY_REPAIR_DISK][RUNNER_KUBERNETES] =
        "repair the volume that '$K describe pod $P' names; '$K delete pod $P' then mounts it again",

    [REMEDY_REPAIR_LINK][RUNNER_UNKNOWN] =
        "repair the network between them: check their routes, and that firewalls admit the ports in mcomp.cfg",
    [REMEDY_REPAIR_LINK][RUNNER_KUBERNETES] =
        "check '$K get networkpolicy', and the network between the nodes in '$K get pods --output wide'",

    [REMEDY_REPAIR_DNS][RUNNER_UNKNOWN] =
        "repair the name service that $H uses, or list the grid's machines in its /etc/hosts",
    [REMEDY_REPAIR_DNS][RUNNER_KUBERNETES] =
        "check the cluster's DNS pods, and that '$K get networkpolicy' lets $P reach them",

    [REMEDY_FASTER_DISK][RUNNER_UNKNOWN] = "stop other work on that disk, or set journal_directory to a faster one",
    [REMEDY_FASTER_DISK][RUNNER_COMPOSE] = "stop other work on that disk, or move the volumes of $H to a faster one",
    [REMEDY_FASTER_DISK][RUNNER_KUBERNETES] = "give the volume of $P more IOPS, or a faster storage class",
    [REMEDY_FASTER_DISK][RUNNER_DEV] = "stop other work on that disk, or give 'mcomp dev --data' a faster one",

    [REMEDY_ADD_MEMORY][RUNNER_UNKNOWN] = "add memory with 'mcomp machine add --new-node HOST'",
    [REMEDY_ADD_MEMORY][RUNNER_COMPOSE] = "add nodes to the Compose project, as in docs/run/containers.md",
    [REMEDY_ADD_MEMORY][RUNNER_KUBERNETES] = "add pods to the StatefulSet, as in docs/reference/manifests.md",
    [REMEDY_ADD_MEMORY][RUNNER_HELM] =
        "raise the value 'pods' by two with 'helm upgrade', as in docs/run/kubernetes.md",
    [REMEDY_ADD_MEMORY][RUNNER_DEV] = "start a new grid with a larger 'mcomp dev --size'",

    [REMEDY_RENEW][RUNNER_UNKNOWN] =
        "run 'mcomp cert renew', copy the new certificates to $H, and send the servers SIGHUP",
    [REMEDY_RENEW][RUNNER_SYSTEMD] =
        "run 'mcomp cert renew', copy the new certificates to $H, and run 'systemctl reload mcomp' there",
    [REMEDY_RENEW][RUNNER_COMPOSE] =
        ("run 'docker compose run --rm init mcomp cert renew' and 'docker compose run --rm init', "
         "and for each node \"docker compose exec SERVICE sh -c 'kill -HUP 1'\""),
    [REMEDY_RENEW][RUNNER_KUBERNETES] = "run 'mcomp cert renew', and repeat 'mcomp init' and 'kubectl apply'",
    [REMEDY_RENEW][RUNNER_HELM] =
        "run '$K create job --from=cronjob/$S-renew $S-renew', or update the Secrets if you supply them",

    [REMEDY_INSTALL_CERTIFICATE][RUNNER_UNKNOWN] =
        "copy the current mcomp.cfg, certificates and keys to $H, and send the servers SIGHUP",
    [REMEDY_INSTALL_CERTIFICATE][RUNNER_SYSTEMD] =
        "copy the current directory machines/$H to that machine, and run mcomp-setup on it",
    [REMEDY_INSTALL_CERTIFICATE][RUNNER_KUBERNETES] =
        "put a certificate that is not revoked into the Secret, and run '$K delete pod $P'",

    [REMEDY_APPLY_CONFIG][RUNNER_UNKNOWN] = "restart them",
    [REMEDY_APPLY_CONFIG][RUNNER_SYSTEMD] = "run 'systemctl restart mcomp' on one machine at a time",
    [REMEDY_APPLY_CONFIG][RUNNER_COMPOSE] =
        "run 'docker compose up --detach --force-recreate SERVICE' for one node at a time",
    [REMEDY_APPLY_CONFIG][RUNNER_KUBERNETES] = "run '$K rollout restart statefulset/$S'",
    [REMEDY_APPLY_CONFIG][RUNNER_DEV] = "restart 'mcomp dev', which deletes the data unless it has --data",
};

enum runner runner_parse(const char *name)
{
    static const char *const names[RUNNERS] = {"", "systemd", "compose", "kubernetes", "container", "dev", "helm"};
    for (enum runner runner = RUNNER_SYSTEMD; name && runner < RUNNERS; runner++)
        if (strcmp(name, names[runner]) == 0)
            return runner;
    return RUNNER_UNKNOWN;
}

/** Expands a variable of a template, and returns what snprintf() does. A pod's host is POD.SERVICE[.NAMESPACE...]. */
static int expand(char variable, const char *host, char *text, size_t capacity)
{
    const char *service = strchr(host, '.'), *space = service ? strchr(service + 1, '.') : NULL;
    if (variable == 'S') {
        const char *name = space ? service + 1 : "mcomp";
        return snprintf(text, capacity, "%.*s", (int)strcspn(name, "."), name);
    }
    if (variable != 'K')
        return snprintf(text, capacity, "%.*s", (int)strcspn(host, variable == 'P' ? "." : ""), host);
    if (!space)
        return snprintf(text, capacity, "kubectl");
    return snprintf(text, capacity, "kubectl --namespace %.*s", (int)strcspn(space + 1, "."), space + 1);
}

const char *runner_format_remedy(enum runner runner, enum remedy remedy, const char *host, char text[ERR_TEXT_BYTES])
{
    if (runner == RUNNER_HELM && !templates[remedy][runner])
        runner = RUNNER_KUBERNETES;
    const char *in = templates[remedy][templates[remedy][runner] ? runner : RUNNER_UNKNOWN];
    memset(text, 0, ERR_TEXT_BYTES);
    for (size_t used = 0; *in && used + 1 < ERR_TEXT_BYTES; in++) {
        if (*in == '$')
            used += (size_t)expand(*++in, host, text + used, ERR_TEXT_BYTES - used);
        else
            text[used++] = *in;
    }
    return text;
}
