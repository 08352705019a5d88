# SPDX-License-Identifier: Apache-2.0
mcomp_part(web access.c answers.c changes.c command.c details.c files.c history.c lists.c locks.c memory.c moments.c past.c regions.c rows.c shelf.c tiles.c
  values.c watcher.c web.c
  LINK mcomp_dict mcomp_region mcomp_client mcomp_snapshot mcomp_config mcomp_base PkgConfig::JANSSON PkgConfig::MICROHTTPD Threads::Threads m)
set(page ${CMAKE_CURRENT_SOURCE_DIR}/page)
file(GLOB page_files CONFIGURE_DEPENDS ${page}/*)
set_source_files_properties(files.c PROPERTIES COMPILE_DEFINITIONS WEB_PAGE_FOLDER="${page}" OBJECT_DEPENDS "${page_files}")
