# SPDX-License-Identifier: Apache-2.0
mcomp_part(cli . admin array bench data dev doctor inspect machine output run snapshot snapshot/serve structures table web web/contents EXCEPT main.c
  LINK mcomp_restore_tables mcomp_restore mcomp_client mcomp_snapclient mcomp_snapshot mcomp_journal mcomp_segment mcomp_link mcomp_daemon
       PkgConfig::JANSSON PkgConfig::CURSES PkgConfig::PNG PkgConfig::MICROHTTPD m)
set(page ${CMAKE_CURRENT_SOURCE_DIR}/web/page)
file(GLOB page_files CONFIGURE_DEPENDS ${page}/*)
set_source_files_properties(web/files.c PROPERTIES COMPILE_DEFINITIONS WEB_PAGE_FOLDER="${page}" OBJECT_DEPENDS "${page_files}")

add_executable(mcomp_command main.c)
set_target_properties(mcomp_command PROPERTIES OUTPUT_NAME mcomp)
target_link_libraries(mcomp_command PRIVATE mcomp_cli mcomp_flags)
install(TARGETS mcomp_command RUNTIME)
install(PROGRAMS run/mcomp-setup TYPE BIN)
install(PROGRAMS run/prepare-upgrade.sh DESTINATION ${CMAKE_INSTALL_DATADIR}/mcomp)

# Completion comes from the program's own tables.
foreach(shell bash zsh)
  add_custom_command(OUTPUT mcomp.${shell} COMMAND mcomp_command completion ${shell} > mcomp.${shell} VERBATIM)
endforeach()
add_custom_target(mcomp_completion ALL DEPENDS mcomp.bash mcomp.zsh)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcomp.bash DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions RENAME mcomp)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcomp.zsh DESTINATION ${CMAKE_INSTALL_DATADIR}/zsh/site-functions RENAME _mcomp)
