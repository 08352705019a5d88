# SPDX-License-Identifier: Apache-2.0
# libFuzzer targets, for clang: cmake --preset fuzz && cmake --build --preset fuzz && ctest --preset fuzz
set(MCOMP_FUZZ_SECONDS 60 CACHE STRING "How long ctest runs each fuzz target")

add_custom_target(fuzz_targets)

# Without libFuzzer, under AddressSanitizer: each target gets its corpus once, as ctest's corpus-NAME.
function(mcomp_replay name)
  add_executable(replay_${name} fuzz_${name}.c replay.c)
  target_link_libraries(replay_${name} PRIVATE ${ARGN} mcomp_flags Threads::Threads)
  target_include_directories(replay_${name} PRIVATE ${PROJECT_SOURCE_DIR}/test)
  target_compile_options(replay_${name} PRIVATE -Wno-unused-result) # of gcc, which does not take (void) for an answer
  mcomp_add_test(corpus-${name} replay_${name} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
  set_tests_properties(corpus-${name} PROPERTIES TIMEOUT 900 LABELS corpus)
endfunction()

# mcomp_fuzz(NAME LINK LIBS...): fuzz_NAME from fuzz_NAME.c; ctest runs it as fuzz-NAME, beginning with the files in corpus/NAME.
# NAME.dict, if there is one, holds words for it to use.
# What it finds to be new goes to the build directory; an input that fails is kept there as fuzz_NAME-crash-… . To repeat: fuzz_NAME FILE.
function(mcomp_fuzz name)
  cmake_parse_arguments(FUZZ "" "" "LINK" ${ARGN})
  if(NOT MCOMP_FUZZ)
    mcomp_replay(${name} ${FUZZ_LINK})
    return()
  endif()
  add_executable(fuzz_${name} fuzz_${name}.c)
  add_dependencies(fuzz_targets fuzz_${name})
  target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
  target_link_libraries(fuzz_${name} PRIVATE ${FUZZ_LINK} mcomp_flags Threads::Threads)
  target_include_directories(fuzz_${name} PRIVATE ${PROJECT_SOURCE_DIR}/test)
  set(found ${CMAKE_CURRENT_BINARY_DIR}/corpus/${name})
  file(MAKE_DIRECTORY ${found})
  set(dictionary)
  if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${name}.dict)
    set(dictionary -dict=${CMAKE_CURRENT_SOURCE_DIR}/${name}.dict)
  endif()
  mcomp_add_test(fuzz-${name}
    fuzz_${name} -max_total_time=${MCOMP_FUZZ_SECONDS} -timeout=60 -rss_limit_mb=1024 -print_final_stats=1
      ${dictionary}
      -artifact_prefix=${CMAKE_CURRENT_BINARY_DIR}/fuzz_${name}- ${found} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
  math(EXPR limit "${MCOMP_FUZZ_SECONDS} + 900")
  set_tests_properties(fuzz-${name} PROPERTIES TIMEOUT ${limit} LABELS fuzz)
endfunction()

mcomp_fuzz(config LINK mcomp_config)
mcomp_fuzz(frames LINK mcomp_wire)
mcomp_fuzz(snapshot LINK mcomp_snapshot)
file(COPY corpus/snapshot/ DESTINATION bases FILES_MATCHING PATTERN *.mcsnap)
set_source_files_properties(fuzz_snapshot.c PROPERTIES COMPILE_DEFINITIONS BASE_DIRECTORY="${CMAKE_CURRENT_BINARY_DIR}/bases")
mcomp_fuzz(exchange LINK mcomp_snapd)
mcomp_fuzz(grpc_request LINK mcomp_server)
mcomp_fuzz(identity LINK mcomp_tls)
mcomp_fuzz(records LINK mcomp_tls)
mcomp_fuzz(changes LINK mcomp_segment)
mcomp_fuzz(numeric LINK mcomp_segment)
mcomp_fuzz(journal LINK mcomp_journal)
mcomp_fuzz(dict LINK mcomp_structures)
mcomp_fuzz(events LINK mcomp_structures)
mcomp_fuzz(table LINK mcomp_tables mcomp_structures)
mcomp_fuzz(http2 LINK mcomp_server)
if(TARGET libraft)
  mcomp_fuzz(council LINK mcomp_consensus mcomp_council)
endif()
