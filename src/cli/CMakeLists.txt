# SPDX-License-Identifier: Apache-2.0
mcomp_part(cli
  args.c ask_all_nodes.c base64.c bench.c bench_local.c bench_txn.c byte_output.c byte_view.c cert_files.c cli.c client_table.c cmd_add.c cmd_bench.c cmd_cas.c
  cmd_cert.c cmd_cert_list.c cmd_clients.c cmd_completion.c cmd_config.c cmd_copies.c cmd_doctor.c cmd_dump.c cmd_load.c cmd_lock.c cmd_lock_list.c cmd_map.c
  cmd_read.c cmd_recover.c cmd_region.c cmd_save.c cmd_serve.c cmd_snapshot_fetch.c cmd_snapshot_file.c cmd_snapshot_list.c cmd_snapshot_now.c
  cmd_snapshot_read.c cmd_snapshot_restore.c cmd_snapshot_status.c cmd_stats.c cmd_status.c cmd_top.c cmd_txn.c cmd_txn_list.c cmd_watch.c cmd_web.c
  cmd_write.c
  cmd_dict.c cmd_dict_create.c
  cmd_dict_load.c cmd_dict_save.c cmd_jobs.c cmd_log.c dictionary.c entry_json.c entry_read.c entry_sender.c entry_write.c structure.c
  structure_check.c value.c commands.c connected_users.c copies.c decode_word.c dump_screen.c exchange.c file_fetch.c guard.c heat.c heat_names.c heat_png.c
  findings.c help.c hexdump.c interrupt.c journal_state.c letters.c local_file.c map_screen.c node_stats.c out.c output.c past_time.c place.c progress.c
  place_names.c region_output.c restore_dict.c restore_io.c restore_jobs_log.c restore_part.c sampler.c screen.c snapshot.c snapshot_argument.c
  snapshot_part.c source.c top_screen.c transfer.c which_grid.c
  LINK mcomp_web mcomp_structures mcomp_recover mcomp_dict mcomp_region mcomp_client mcomp_serve mcomp_snapshot mcomp_wire mcomp_secure mcomp_config mcomp_base
    mcomp_proto PkgConfig::JANSSON PkgConfig::CURSES PkgConfig::PNG Threads::Threads)

add_executable(mcomp_command main.c)
set_target_properties(mcomp_command PROPERTIES OUTPUT_NAME mcomp)
target_link_libraries(mcomp_command PRIVATE mcomp_cli mcomp_flags)
install(TARGETS mcomp_command RUNTIME)

# Completion comes from the program's own tables.
foreach(shell bash zsh)
  add_custom_command(OUTPUT mcomp.${shell} COMMAND mcomp_command completion ${shell} > mcomp.${shell} VERBATIM)
endforeach()
add_custom_target(mcomp_completion ALL DEPENDS mcomp.bash mcomp.zsh)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcomp.bash DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions RENAME mcomp)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcomp.zsh DESTINATION ${CMAKE_INSTALL_DATADIR}/zsh/site-functions RENAME _mcomp)
