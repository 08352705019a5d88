# SPDX-License-Identifier: Apache-2.0
mcomp_pkg(CMOCKA cmocka libcmocka-dev)

set(python_environment "PYTHONPATH=${CMAKE_CURRENT_SOURCE_DIR}") # for the package test/lib

include(CheckLinkerFlag)
check_linker_flag(C -fuse-ld=gold MCOMP_HAS_GOLD)
if(MCOMP_HAS_GOLD AND NOT CMAKE_CROSSCOMPILING) # links the hundreds of test programs several times faster
  add_link_options(-fuse-ld=gold)
endif()

add_custom_target(unit_tests) # the programs of all

# mcomp_label_by_directory(TEST FILE): labels the test with the file's directory below test/, such as unit/core/txn.
function(mcomp_label_by_directory test file)
  get_filename_component(path ${file} ABSOLUTE)
  get_filename_component(directory ${path} DIRECTORY)
  file(RELATIVE_PATH label ${PROJECT_SOURCE_DIR}/test ${directory})
  set_tests_properties(${test} PROPERTIES LABELS ${label})
endfunction()

# mcomp_label_in_asan(TEST SCRIPT): the AddressSanitizer build runs this test too, so `scripts/test rest` omits it, unless the script checks less there.
function(mcomp_label_in_asan test script)
  file(STRINGS ${script} differences REGEX "sanitized\\(|MCOMP_SANITIZE")
  if(NOT differences)
    set_property(TEST ${test} APPEND PROPERTY LABELS in-asan)
  endif()
endfunction()

# mcomp_long_under(SANITIZER PREFIX NAMES...): under this sanitizer, the directory's tests PREFIX-NAME run only in `scripts/test long`. Use it for costly tests
# whose code cheaper ones mostly reach too.
function(mcomp_long_under sanitizer prefix)
  list(TRANSFORM ARGN PREPEND ${prefix}-)
  foreach(test ${ARGN})
    if(MCOMP_SANITIZE MATCHES ${sanitizer})
      set_property(TEST ${test} APPEND PROPERTY LABELS long)
    elseif(NOT MCOMP_SANITIZE AND sanitizer STREQUAL address)
      get_test_property(${test} LABELS labels)
      list(REMOVE_ITEM labels in-asan)
      set_property(TEST ${test} PROPERTY LABELS ${labels})
    endif()
  endforeach()
endfunction()

# mcomp_unit_test(NAME SOURCES... LINK LIBS...): one cmocka program, run by ctest as unit-NAME.
function(mcomp_unit_test name)
  cmake_parse_arguments(UNIT "" "" "LINK" ${ARGN})
  add_executable(test_${name} ${UNIT_UNPARSED_ARGUMENTS})
  target_link_libraries(test_${name} PRIVATE ${UNIT_LINK} mcomp_flags PkgConfig::CMOCKA Threads::Threads)
  target_include_directories(test_${name} PRIVATE ${PROJECT_SOURCE_DIR}/test)
  if(NOT MCOMP_SANITIZE) # takes two thirds of the time to compile
    target_compile_options(test_${name} PRIVATE -O1 -g1)
  endif()
  add_dependencies(unit_tests test_${name})
  mcomp_add_test(unit-${name} test_${name})
  set_tests_properties(unit-${name} PROPERTIES TIMEOUT 900)
  mcomp_label_by_directory(unit-${name} ${ARGV1})
endfunction()

option(MCOMP_MUCH_SHARED_MEMORY "/dev/shm has room for all tests that run at once" OFF)

# mcomp_needs_shared_memory(TESTS...): each takes more than 100 MiB. One at a time, unless there is much.
function(mcomp_needs_shared_memory)
  if(NOT MCOMP_MUCH_SHARED_MEMORY)
    set_tests_properties(${ARGN} PROPERTIES RESOURCE_LOCK shared-memory)
  endif()
endfunction()

# mcomp_expect_all_tests(PREFIX): each test_NAME.py below this directory must be run, as PREFIX-NAME, or one that was forgotten would fail unseen.
function(mcomp_expect_all_tests prefix)
  file(GLOB_RECURSE files CONFIGURE_DEPENDS test_*.py)
  foreach(file ${files})
    get_filename_component(name ${file} NAME_WE)
    string(REGEX REPLACE "^test_" "${prefix}-" name ${name})
    if(NOT MCOMP_SANITIZE AND NOT TEST ${name})
      message(FATAL_ERROR "no test runs ${file}: add it to the CMakeLists.txt of ${CMAKE_CURRENT_SOURCE_DIR}")
    endif()
  endforeach()
endfunction()

# Where a program has one thread only, ThreadSanitizer has nothing to find.
set(parts unit/base unit/net/link unit/storage/segment unit/client unit/server unit/snapd unit/nbdkit
  integration faults/bank faults/history faults/consensus cli clients platform/nbdkit)
if(NOT MCOMP_SANITIZE STREQUAL thread)
  list(APPEND parts unit/config unit/net/tls unit/net/daemon unit/net/wire unit/core/txn unit/core/locks unit/core/council unit/core/snapshot
    unit/core/journal unit/core/regions unit/restore unit/core/structures unit/storage/journal unit/storage/snapshot unit/cli
    faults/simulation compat/snapshot compat/vectors)
endif()
if(MCOMP_SANITIZE MATCHES address)
  list(APPEND parts fuzz) # its corpus
endif()
if(NOT MCOMP_SANITIZE) # the same in every build
  list(APPEND parts faults/litmus faults/defects faults/soak faults/mixed faults/roles compat/golden compat/proto compat/releases docs bench platform/web
    platform/helm platform/release platform/trial)
  mcomp_add_test(lib-stalls ${MCOMP_PYTHON} -m lib.test_stalls)
  set_tests_properties(lib-stalls PROPERTIES TIMEOUT 900 LABELS lib ENVIRONMENT "${python_environment}")
endif()
foreach(part ${parts})
  add_subdirectory(${part})
endforeach()
