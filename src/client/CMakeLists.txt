# SPDX-License-Identifier: Apache-2.0
mcomp_part(client . admin conn direct locks regions structures table txn
  LINK mcomp_base mcomp_config mcomp_blocking mcomp_txn mcomp_regions mcomp_structures Threads::Threads)

# libmcomp for others. Each holds all parts it consists of; only what mcomp.h declares can be seen from outside, in the archive too:
# its objects are linked into one, in which every hidden name becomes a local one, so that it cannot clash with a name of the user's.
set(parts mcomp_client mcomp_regions mcomp_structures mcomp_txn mcomp_blocking mcomp_wire mcomp_tls mcomp_config mcomp_base mcomp_proto)
set(objects)
foreach(part ${parts})
  list(APPEND objects $<TARGET_OBJECTS:${part}>)
endforeach()

add_library(mcomp_shared SHARED ${objects})
set_target_properties(mcomp_shared PROPERTIES
  OUTPUT_NAME mcomp EXPORT_NAME mcomp VERSION ${PROJECT_VERSION} SOVERSION 0 LINKER_LANGUAGE C)
target_link_libraries(mcomp_shared PRIVATE PkgConfig::PROTOBUF_C PkgConfig::OPENSSL Threads::Threads)
target_link_options(mcomp_shared PRIVATE LINKER:-z,nodelete) # a name lookup may outlive dlclose()
if(NOT MCOMP_SANITIZE) # the sanitizers' own symbols are in the program
  target_link_options(mcomp_shared PRIVATE LINKER:--no-undefined)
endif()
target_include_directories(mcomp_shared INTERFACE
  $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/include> $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>)

set(whole ${CMAKE_CURRENT_BINARY_DIR}/mcomp_whole.o)
add_custom_command(
  OUTPUT ${whole}
  COMMAND ${CMAKE_LINKER} -r -o ${whole} ${objects}
  COMMAND ${CMAKE_OBJCOPY} --localize-hidden ${whole}
  DEPENDS ${parts} ${objects}
  COMMAND_EXPAND_LISTS VERBATIM)
add_library(mcomp_static STATIC ${whole})
set_source_files_properties(${whole} PROPERTIES EXTERNAL_OBJECT TRUE GENERATED TRUE)
set_target_properties(mcomp_static PROPERTIES OUTPUT_NAME mcomp EXPORT_NAME static LINKER_LANGUAGE C)
target_include_directories(mcomp_static INTERFACE
  $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/include> $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>)
# By their bare names, so that the installed package needs no find module for them.
target_link_libraries(mcomp_static INTERFACE protobuf-c ssl crypto pthread rt)

# ---- installation ----
set(package_dir ${CMAKE_INSTALL_LIBDIR}/cmake/mcomp)
file(RELATIVE_PATH prefix_from_pkgconfig ${CMAKE_INSTALL_FULL_LIBDIR}/pkgconfig ${CMAKE_INSTALL_PREFIX}) # an installation may be moved
configure_file(${PROJECT_SOURCE_DIR}/cmake/mcomp.pc.in mcomp.pc @ONLY)
configure_package_config_file(${PROJECT_SOURCE_DIR}/cmake/mcompConfig.cmake.in mcompConfig.cmake INSTALL_DESTINATION ${package_dir})
write_basic_package_version_file(mcompConfigVersion.cmake COMPATIBILITY SameMajorVersion)

install(FILES ${PROJECT_SOURCE_DIR}/include/mcomp.h ${PROJECT_SOURCE_DIR}/include/mcomp_status.h ${PROJECT_SOURCE_DIR}/include/mcomp_txn.h
  ${PROJECT_SOURCE_DIR}/include/mcomp_look.h ${PROJECT_SOURCE_DIR}/include/mcomp_recover.h
  ${PROJECT_SOURCE_DIR}/include/mcomp_region.h ${PROJECT_SOURCE_DIR}/include/mcomp_lock.h ${PROJECT_SOURCE_DIR}/include/mcomp_dict.h
  ${PROJECT_SOURCE_DIR}/include/mcomp_jobs.h ${PROJECT_SOURCE_DIR}/include/mcomp_log.h ${PROJECT_SOURCE_DIR}/include/mcomp_table.h
  DESTINATION ${CMAKE_INSTALL_INCLUDEDIR} COMPONENT libmcomp)
install(TARGETS mcomp_shared mcomp_static EXPORT mcomp
  LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} COMPONENT libmcomp
  ARCHIVE DESTINATION ${CMAKE_INSTALL_LIBDIR} COMPONENT libmcomp)
install(EXPORT mcomp NAMESPACE mcomp:: FILE mcompTargets.cmake DESTINATION ${package_dir} COMPONENT libmcomp)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcompConfig.cmake ${CMAKE_CURRENT_BINARY_DIR}/mcompConfigVersion.cmake
  DESTINATION ${package_dir} COMPONENT libmcomp)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/mcomp.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig COMPONENT libmcomp)
