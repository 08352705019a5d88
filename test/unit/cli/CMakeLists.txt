# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(cli_args test_args.c LINK mcomp_cli)
mcomp_unit_test(cli_text test_text.c LINK mcomp_cli)
mcomp_unit_test(cli_local_file data/test_local_file.c LINK mcomp_cli)
mcomp_unit_test(cli_commands test_commands.c LINK mcomp_cli)
mcomp_unit_test(cli_snapshot snapshot/test_snapshot.c LINK mcomp_cli)
mcomp_unit_test(cli_client_table inspect/test_client_table.c LINK mcomp_cli)
mcomp_unit_test(cli_past_time snapshot/test_past_time.c LINK mcomp_cli)
mcomp_unit_test(cli_growth inspect/test_growth.c LINK mcomp_cli)
