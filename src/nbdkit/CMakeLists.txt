# SPDX-License-Identifier: Apache-2.0
mcomp_part(nbdkit . EXCEPT plugin.c LINK mcomp_client)

# The plugin of nbdkit. All of libmcomp that it needs is in it, so that it works wherever it lies; nobody sees that from outside.
pkg_check_modules(NBDKIT QUIET nbdkit>=1.30)
if(NOT NBDKIT_FOUND)
  message(STATUS "the plugin of nbdkit is not built, since nbdkit 1.30 or newer was not found. On Debian: apt-get install nbdkit-plugin-dev")
  return()
endif()
add_library(mcomp_nbdkit_plugin MODULE plugin.c)
set_target_properties(mcomp_nbdkit_plugin PROPERTIES PREFIX "" OUTPUT_NAME nbdkit-mcomp-plugin)
target_link_libraries(mcomp_nbdkit_plugin PRIVATE mcomp_nbdkit mcomp_flags)
target_include_directories(mcomp_nbdkit_plugin SYSTEM PRIVATE ${NBDKIT_INCLUDE_DIRS})
target_link_options(mcomp_nbdkit_plugin PRIVATE LINKER:--exclude-libs,ALL)

# nbdkit looks for plugins in one folder only, which belongs to the system. An installation elsewhere keeps to its own.
pkg_get_variable(NBDKIT_PLUGINDIR nbdkit plugindir)
install(CODE "
  set(folder \"\${CMAKE_INSTALL_PREFIX}/${CMAKE_INSTALL_LIBDIR}/nbdkit/plugins\")
  if(CMAKE_INSTALL_PREFIX MATCHES \"^/usr(/local)?/?$\")
    set(folder \"${NBDKIT_PLUGINDIR}\")
  endif()
  file(INSTALL DESTINATION \"\${folder}\" TYPE MODULE FILES \"$<TARGET_FILE:mcomp_nbdkit_plugin>\")")
