# SPDX-License-Identifier: Apache-2.0
# Everything that comes from outside, found once, each with the Debian package that brings it.
find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)

function(mcomp_pkg target module package)
  pkg_check_modules(${target} QUIET IMPORTED_TARGET ${module})
  if(NOT ${target}_FOUND)
    message(FATAL_ERROR "mcomp needs ${module}, which was not found. On Debian: apt-get install ${package}")
  endif()
endfunction()

mcomp_pkg(PROTOBUF_C libprotobuf-c libprotobuf-c-dev)
mcomp_pkg(OPENSSL "openssl>=3.0" libssl-dev)
mcomp_pkg(JANSSON jansson libjansson-dev)
mcomp_pkg(ZSTD libzstd libzstd-dev)
mcomp_pkg(CURSES ncursesw libncurses-dev)
mcomp_pkg(PNG libpng libpng-dev)
mcomp_pkg(MICROHTTPD libmicrohttpd libmicrohttpd-dev)
mcomp_pkg(NGHTTP2 libnghttp2 libnghttp2-dev)

# Debian 12 has these limits against floods in an older version of nghttp2, so the version says nothing.
include(CheckSymbolExists)
set(CMAKE_REQUIRED_LIBRARIES PkgConfig::NGHTTP2)
foreach(function nghttp2_option_set_stream_reset_rate_limit nghttp2_option_set_max_continuations)
  check_symbol_exists(${function} nghttp2/nghttp2.h HAVE_${function})
  if(NOT HAVE_${function})
    unset(HAVE_${function} CACHE)
    message(FATAL_ERROR "mcomp needs ${function}(), which nghttp2 has from 1.61. On Debian 12, upgrade libnghttp2-dev to 1.52.0-1+deb12u3 or later")
  endif()
endforeach()
unset(CMAKE_REQUIRED_LIBRARIES)

# Before glibc 2.34, threads and shared memory are in libraries of their own. Nearly every program here uses them.
check_symbol_exists(shm_open sys/mman.h HAVE_SHM_OPEN_IN_LIBC)
if(NOT HAVE_SHM_OPEN_IN_LIBC)
  string(APPEND CMAKE_C_STANDARD_LIBRARIES " -pthread -lrt")
endif()

# musl comes without these headers.
include(CheckIncludeFiles)
check_include_files("sys/queue.h;linux/futex.h" HAVE_SYSTEM_HEADERS)
if(NOT HAVE_SYSTEM_HEADERS)
  unset(HAVE_SYSTEM_HEADERS CACHE)
  message(FATAL_ERROR "mcomp needs sys/queue.h and the kernel's headers. On Alpine: apk add bsd-compat-headers linux-headers")
endif()

# libev has no pkg-config file.
find_path(LIBEV_INCLUDE ev.h)
find_library(LIBEV_LIBRARY ev)
if(NOT LIBEV_INCLUDE OR NOT LIBEV_LIBRARY)
  message(FATAL_ERROR "mcomp needs libev, which was not found. On Debian: apt-get install libev-dev")
endif()
add_library(libev INTERFACE)
target_include_directories(libev SYSTEM INTERFACE ${LIBEV_INCLUDE})
target_link_libraries(libev INTERFACE ${LIBEV_LIBRARY})

# Newer packages of protobuf-c have only the plugin for protoc. Either must match the library, so look next to the first plugin.
find_program(PROTOC_GEN_C protoc-gen-c)
get_filename_component(plugin_directory ${PROTOC_GEN_C} DIRECTORY)
find_program(PROTOC_C NAMES protoc-c protoc NAMES_PER_DIR HINTS ${plugin_directory})
if(NOT PROTOC_GEN_C OR NOT PROTOC_C)
  unset(PROTOC_C CACHE)
  message(FATAL_ERROR "mcomp needs protoc-c, or protoc with protoc-gen-c, which were not found. On Debian: apt-get install protobuf-c-compiler")
endif()
if(PROTOC_C MATCHES "/protoc$") # it would search PATH for the plugin
  list(APPEND PROTOC_C --plugin=${PROTOC_GEN_C})
endif()

# For two copies of each byte. Debian 12 has it in its backports, which scripts/install-deps knows; 0.15, in Debian 12 itself, can lose entries that were
# adopted. After 0.22, the library frees other memory itself than before. The static library is preferred: mcompd uses only its
# algorithm, and then needs no package of libraft, libuv or liblz4. Fedora has only the shared one.
unset(RAFT_FOUND CACHE) # it may have been removed, or replaced by an older one
pkg_check_modules(RAFT QUIET raft)
if(NOT EXISTS "${RAFT_LIBRARY}")
  unset(RAFT_LIBRARY CACHE)
endif()
find_library(RAFT_LIBRARY NAMES libraft.a raft NAMES_PER_DIR HINTS ${RAFT_LIBDIR})
set(raft_remedy "run scripts/install-deps, or install the tag v0.22.1 of https://github.com/cowsql/raft")
if(RAFT_FOUND AND NOT RAFT_LIBRARY)
  message(STATUS "without copies = 2, because ${RAFT_LIBDIR} has neither libraft.a nor libraft.so: ${raft_remedy}")
elseif(RAFT_FOUND AND RAFT_VERSION VERSION_GREATER_EQUAL 0.22 AND RAFT_VERSION VERSION_LESS 0.23)
  add_library(libraft INTERFACE)
  target_include_directories(libraft SYSTEM INTERFACE ${RAFT_INCLUDEDIR})
  target_link_libraries(libraft INTERFACE ${RAFT_LIBRARY})
elseif(RAFT_FOUND)
  message(STATUS "without copies = 2, which needs libraft 0.22.x, and this is ${RAFT_VERSION}: ${raft_remedy}")
else()
  message(STATUS "without copies = 2, which needs libraft 0.22.x: ${raft_remedy}")
endif()
