/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp completion: what a shell needs to complete command lines, made from the same tables as parsing and help. */
#include <stdio.h>
#include <string.h>

#include "cli/commands.h"

struct completion_settings {
    const char *shell;
};

static const struct arg_spec operands[] = {
    {.name = "SHELL", .kind = ARG_TEXT, .words = "bash|zsh", .offset = offsetof(struct completion_settings, shell), .help = "bash or zsh"},
};

/* ---- what both shells have in common ---- */

/** Call visit for the first word of each command, once for "snapshot now" and all others of its kind, which are a group. */
static void each_first_word(void (*visit)(const struct command *command, size_t bytes, bool group))
{
    for (const struct command *const *at = cli_commands; *at; at++) {
        const char *name = (*at)->name;
        size_t bytes = strcspn(name, " ");
        bool first = true;
        for (const struct command *const *other = cli_commands; *other; other++) {
            bool same = strncmp((*other)->name, name, bytes) == 0 && strcspn((*other)->name, " ") == bytes;
            first &= !same || !name[bytes] || (other >= at && (*other)->name[bytes]); /* "txn list" makes no group: txn is a command */
        }
        if (first)
            visit(*at, bytes, name[bytes] != 0);
    }
}

/** The words that a value is chosen from, separated by '|'; NULL: it is free. */
static const char *words_of(const struct arg_spec *spec)
{
    return spec->words ? spec->words : spec->kind == ARG_CHOICE ? spec->value : spec->kind == ARG_LENGTH ? "all" : NULL;
}

static void print_words(const char *words)
{
    for (; *words; words++)
        putchar(*words == '|' ? ' ' : *words);
}

static void print_group_name(const struct command *command, size_t bytes, bool group)
{
    if (group)
        printf("%.*s|", (int)bytes, command->name);
}

/** "|status|config|config check|…|": what may stand in front of operands. */
static void print_names(void)
{
    putchar('|');
    for (const struct command *const *at = cli_commands; *at; at++)
        printf("%s|", (*at)->name);
    each_first_word(print_group_name);
}

/* ---- bash ---- */

/** What completes it, as assignments. */
static void bash_kind(const struct arg_spec *spec)
{
    const char *words = words_of(spec);
    if (spec->kind == ARG_FILE || spec->kind == ARG_FOLDER) {
        printf(" kind=%s", spec->kind == ARG_FILE ? "files" : "folders");
    } else if (spec->kind == ARG_PLACE || spec->kind == ARG_LOCK || spec->kind == ARG_REGION) {
        printf(words ? " words=\"%s $(_mcomp_regions)\"" : "%s words=$(_mcomp_regions)", words ? words : "");
    } else if (words) {
        printf(" words='");
        print_words(words);
        putchar('\'');
    }
}

/** The options that take a value. command: "", or "*" for those of every command. */
static void bash_options_with_value(const char *command, const struct arg_table *options)
{
    for (size_t i = 0; i < options->count; i++) {
        const struct arg_spec *option = &options->specs[i];
        if (option->kind == ARG_FLAG)
            continue;
        const char *quote = command ? "'" : "*'", *name = command ? command : "";
        printf("        ");
        if (option->letter)
            printf("%s%s -%c' | ", quote, name, option->letter);
        printf("%s%s --%s')", quote, name, option->name);
        bash_kind(option);
        puts(" ;;");
    }
}

static void bash_first_word(const struct command *command, size_t bytes, bool group UNUSED)
{
    printf(" %.*s", (int)bytes, command->name);
}

/** The second words of "snapshot now" and its kind. */
static void bash_second_words(const char *name, size_t bytes)
{
    for (const struct command *const *at = cli_commands; *at; at++)
        if (strncmp((*at)->name, name, bytes) == 0 && (*at)->name[bytes] == ' ')
            printf(" %s", (*at)->name + bytes + 1);
}

static bool has_second_words(const char *name, size_t bytes)
{
    bool found = false;
    for (const struct command *const *at = cli_commands; *at; at++)
        found |= strncmp((*at)->name, name, bytes) == 0 && (*at)->name[bytes] == ' ';
    return found;
}

/** What stands behind the first word, unless that is a command with operands: those name the second words, too. */
static void bash_group(const struct command *command, size_t bytes, bool group)
{
    if ((!group && command->operands.count > 0) || !has_second_words(command->name, bytes))
        return;
    printf("        '%.*s 0') words='", (int)bytes, command->name);
    bash_second_words(command->name, bytes);
    puts("' ;;");
}

static void bash_operands(const struct command *command)
{
    for (size_t i = 0; i < command->operands.count; i++) {
        printf("        '%s %zu')", command->name, i);
        bash_kind(&command->operands.specs[i]);
        puts(" ;;");
    }
}

static const char regions[] = "# The names of the grid's regions, if it answers.\n"
                              "_mcomp_regions()\n"
                              "{\n"
                              "    # Only stored names: the shell would expand what others contain.\n"
                              "    mcomp --timeout 1s --json region list 2>/dev/null | grep -o '\"stored_name\": *\"[A-Za-z0-9._/:-]*' |\n"
                              "        cut -d '\"' -f 4 | sed '/^dict-[0-9]*[/]/d'\n"
                              "}\n";

/** What may stand behind "COMMAND OPTION", or as operand N in "COMMAND N". */
static void bash_values(void)
{
    puts(regions);
    puts("# What may stand there? Fails if nothing may.\n_mcomp_value()\n{\n    kind=words words=''\n    case \"$1\" in");
    bash_options_with_value(NULL, &cli_common_options);
    printf("        ' 0') words='help");
    each_first_word(bash_first_word);
    puts("' ;;");
    each_first_word(bash_group);
    for (const struct command *const *at = cli_commands; *at; at++) {
        bash_options_with_value((*at)->name, &(*at)->options);
        bash_operands(*at);
    }
    puts("        *) return 1 ;;\n    esac\n}\n");
}

static void bash_option_names(const struct arg_table *options)
{
    for (size_t i = 0; i < options->count; i++)
        printf(" --%s", options->specs[i].name);
}

static void bash_options(void)
{
    printf("_mcomp_options()\n{\n    kind=words words='");
    bash_option_names(&cli_common_options);
    printf("'\n    case \"$1\" in\n        '') words+='");
    bash_option_names(&cli_first_options);
    puts("' ;;");
    for (const struct command *const *at = cli_commands; *at; at++) {
        if ((*at)->options.count == 0)
            continue;
        printf("        '%s') words+='", (*at)->name);
        bash_option_names(&(*at)->options);
        puts("' ;;");
    }
    puts("    esac\n}\n");
}

static const char bash_files[] =
    "# WORD [folders]: the files, or folders, whose names begin like the word, which may be in quotes.\n"
    "_mcomp_files()\n"
    "{\n"
    "    local begin='' rest=${1#[\\\"\\']} home='' name\n"
    "    while [[ $rest == *\\\\* ]]; do\n"
    "        begin+=${rest%%\\\\*} rest=${rest#*\\\\}\n"
    "        begin+=${rest:0:1} rest=${rest:1}\n"
    "    done\n"
    "    begin+=$rest\n"
    "    [[ $begin != '~/'* ]] || home=$HOME/ begin=$HOME/${begin:2}\n"
    "    begin=${begin//\\\\/\\\\\\\\} begin=${begin//\\*/\\\\*} begin=${begin//\\?/\\\\?} begin=${begin//\\[/\\\\[}\n"
    "    while IFS= read -r name; do\n"
    "        [[ $2 != folders || -d $name ]] || continue\n"
    "        COMPREPLY+=(\"${home:+~/}${name#\"$home\"}\")\n"
    "    done < <(compgen -G \"$begin*\")\n"
    "    compopt -o filenames 2>/dev/null\n"
    "}\n";

static const char bash_main[] =
    "    local word='' command='' option='' help='' ended='' before kind=words words prefix='' kept=''\n"
    "    local operand=0 i line=()\n"
    "    COMPREPLY=()\n"
    "    for ((i = 1; i <= COMP_CWORD; i++)); do # bash cuts shop:cart into three words, and replaces only the last\n"
    "        if [[ $i != 1 && ${COMP_WORDS[i]} == : ]]; then\n"
    "            word+=: kept=$word\n"
    "        elif [[ ${COMP_WORDS[i - 1]} == : && -n ${COMP_WORDS[i]} ]]; then\n"
    "            word+=${COMP_WORDS[i]}\n"
    "        else\n"
    "            [[ $i == 1 ]] || line+=(\"$word\")\n"
    "            word=${COMP_WORDS[i]} kept=''\n"
    "        fi\n"
    "    done\n"
    "    for before in \"${line[@]}\"; do\n"
    "        if [[ $before == = ]]; then # bash cuts --config=FILE into three words\n"
    "            continue\n"
    "        elif [[ -n $option ]]; then\n"
    "            option=''\n"
    "        elif [[ $before == -- ]]; then\n"
    "            ended=yes\n"
    "        elif [[ -z $ended && $before == -[!0-9]* ]]; then\n"
    "            ! _mcomp_value \"$command $before\" || option=$before\n"
    "        elif [[ -z $command && $before == help ]]; then\n"
    "            help=yes\n"
    "        elif [[ $operand == 0 && $names == *\"|${command:+$command }$before|\"* ]]; then\n"
    "            command+=${command:+ }$before\n"
    "        else\n"
    "            ((++operand))\n"
    "        fi\n"
    "    done\n"
    "    [[ $word != = ]] || word=''\n"
    "    if [[ -z $ended && $word == --*=* ]]; then\n"
    "        option=${word%%=*} word=${word#*=}\n"
    "        [[ ${COMP_WORDBREAKS-=} == *=* ]] || prefix=$option=\n"
    "    fi\n"
    "    if [[ -z $option$ended && $word == -* ]]; then\n"
    "        _mcomp_options \"$command\"\n"
    "    elif ! _mcomp_value \"$command ${option:-$operand}\" || [[ -n $help && $kind != words ]]; then\n"
    "        return\n"
    "    fi\n"
    "    if [[ $kind == files || $kind == folders ]]; then\n"
    "        _mcomp_files \"$word\" \"$kind\"\n"
    "    else\n"
    "        COMPREPLY=($(compgen -W \"$words\" -- \"$word\"))\n"
    "    fi\n"
    "    [[ -z $kept ]] || COMPREPLY=(\"${COMPREPLY[@]#\"$kept\"}\")\n"
    "    [[ -z $prefix ]] || COMPREPLY=(\"${COMPREPLY[@]/#/$prefix}\")\n"
    "}\n"
    "complete -F _mcomp mcomp\n";

static void print_bash(void)
{
    puts("# Completion of mcomp for bash, made by 'mcomp completion bash'.\n");
    bash_values();
    bash_options();
    puts(bash_files);
    printf("_mcomp()\n{\n    local names='");
    print_names();
    puts("'");
    fputs(bash_main, stdout);
}

/* ---- zsh ---- */

/** A help text up to its first pause, in a string of the shell, without what would end a description. */
static void print_help_text(const char *help)
{
    for (; *help && !strchr("\n:;", *help); help++) {
        if (*help == '\'')
            fputs("'\\''", stdout);
        else if (!strchr("\\[]", *help))
            putchar(*help);
    }
}

/** ":NAME:what completes it" */
static void zsh_value(const struct arg_spec *spec, const char *name)
{
    const char *words = words_of(spec);
    printf(":%s:", name);
    if (spec->kind == ARG_FILE || spec->kind == ARG_FOLDER) {
        printf("_files%s", spec->kind == ARG_FOLDER ? " -/" : "");
    } else if (spec->kind == ARG_PLACE || spec->kind == ARG_LOCK || spec->kind == ARG_REGION) {
        printf("{compadd -- %s%s$(_mcomp_regions)}", words ? words : "", words ? " " : "");
    } else if (words) {
        putchar('(');
        print_words(words);
        putchar(')');
    } else {
        putchar(' ');
    }
}

static void zsh_options(const struct arg_table *options)
{
    for (size_t i = 0; i < options->count; i++) {
        const struct arg_spec *option = &options->specs[i];
        bool value = option->kind != ARG_FLAG;
        if (option->letter)
            printf(" '(-%c --%s)'{-%c%s,--%s%s}'[", option->letter, option->name, option->letter, value ? "+" : "", option->name, value ? "=" : "");
        else
            printf(" '--%s%s[", option->name, value ? "=" : "");
        print_help_text(option->help);
        putchar(']');
        if (value)
            zsh_value(option, option->value[0] == 't' ? option->name : option->value); /* "time|writes|changes" is no name */
        putchar('\'');
    }
}

static void zsh_first_word(const struct command *command, size_t bytes, bool group)
{
    printf(" '%.*s:", (int)bytes, command->name);
    print_help_text(group ? "several commands" : command->summary);
    putchar('\'');
}

static void zsh_second_words(const char *name, size_t bytes)
{
    for (const struct command *const *at = cli_commands; *at; at++)
        if (strncmp((*at)->name, name, bytes) == 0 && (*at)->name[bytes] == ' ') {
            printf(" '%s:", (*at)->name + bytes + 1);
            print_help_text((*at)->summary);
            putchar('\'');
        }
}

static void zsh_group(const struct command *command, size_t bytes, bool group)
{
    if (!group)
        return;
    printf("        '%.*s') found=(", (int)bytes, command->name);
    zsh_second_words(command->name, bytes);
    puts(") ;;");
}

static void zsh_command(const struct command *command)
{
    printf("        '%s') specs=(", command->name);
    zsh_options(&command->options);
    for (size_t i = 0; i < command->operands.count; i++) {
        if (command->operands.specs[i].kind == ARG_LIST)
            printf(" '*");
        else
            printf(" '%zu%s", i + 1, command->operands.specs[i].optional ? ":" : "");
        zsh_value(&command->operands.specs[i], command->operands.specs[i].name);
        putchar('\'');
    }
    printf(") found=(");
    zsh_second_words(command->name, strlen(command->name));
    puts(") ;;");
}

static const char zsh_scan[] =
    "    for ((i = 2; i < CURRENT; i++)); do\n"
    "        case ${words[i]} in\n"
    "            -c | --config | --timeout) ((i++)) ;;\n"
    "            -*) ;;\n"
    "            help) help=yes last=$i ;;\n"
    "            *)\n"
    "                [[ $names == *\"|${name:+$name }${words[i]}|\"* ]] || { operand=yes; break }\n"
    "                name+=${name:+ }${words[i]} last=$i ;;\n"
    "        esac\n"
    "    done\n"
    "    case $name in\n";

static const char zsh_end[] =
    "    esac\n"
    "    [[ ${words[CURRENT]} == -* || -n $operand ]] || { ((${#found})) && _describe 'mcomp' found && return }\n"
    "    [[ -z $help ]] || return\n"
    "    words=(mcomp \"${(@)words[last + 1, -1]}\") CURRENT=$((CURRENT - last + 1))\n"
    "    _arguments $common $specs\n"
    "}\n"
    "if [[ ${funcstack[1]} == _mcomp ]]; then _mcomp \"$@\"; else compdef _mcomp mcomp; fi\n";

static void print_zsh(void)
{
    printf("#compdef mcomp\n# Completion of mcomp for zsh, made by 'mcomp completion zsh'.\n%s_mcomp()\n{\n"
           "    local name='' help='' operand='' last=1 i names='", regions);
    print_names();
    printf("'\n    local -a found specs common=(");
    zsh_options(&cli_common_options);
    puts(")");
    fputs(zsh_scan, stdout);
    printf("        '') found=('help:show help for a command'");
    each_first_word(zsh_first_word);
    printf(") specs=(");
    zsh_options(&cli_first_options);
    puts(") ;;");
    each_first_word(zsh_group);
    for (const struct command *const *at = cli_commands; *at; at++)
        zsh_command(*at);
    fputs(zsh_end, stdout);
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct completion_settings *settings = opaque;
    if (strcmp(settings->shell, "bash") == 0) {
        print_bash();
    } else if (strcmp(settings->shell, "zsh") == 0) {
        print_zsh();
    } else {
        return cli_quit(cli, CLI_USAGE, "SHELL must be bash or zsh, not \"%s\"", settings->shell);
    }
    return CLI_DONE;
}

const struct command command_completion = {
    .name = "completion",
    .summary = "print a completion script for a shell",
    .description = "Print a script for bash or zsh that completes commands, options, values and file\n"
                   "names. Installed packages already include both.",
    .examples = "  source <(mcomp completion bash)\n"
                "  mcomp completion zsh > ~/.zfunc/_mcomp",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct completion_settings),
    .run = run,
    .without_grid = true,
};
