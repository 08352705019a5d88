# SPDX-License-Identifier: Apache-2.0
# Warnings and sanitizers for our own code; generated code is compiled without them.
add_library(mcomp_flags INTERFACE)
target_compile_options(mcomp_flags INTERFACE
  -Wall -Wextra -Wshadow -Wvla -Wpointer-arith -Wstrict-prototypes -Wmissing-prototypes
  -Wold-style-definition -Wundef -Wformat=2 -Wcast-align -Wwrite-strings -Wconversion -Wno-sign-conversion
  -Wimplicit-fallthrough -fno-common -fvisibility=hidden $<$<BOOL:${MCOMP_WERROR}>:-Werror>)
target_compile_definitions(mcomp_flags INTERFACE _GNU_SOURCE MCOMP_VERSION="${PROJECT_VERSION}"
  $<$<CONFIG:Debug>:MCOMP_DEBUG>) # MC_DEBUG in src/base/err.h
target_include_directories(mcomp_flags INTERFACE ${PROJECT_SOURCE_DIR}/include ${PROJECT_SOURCE_DIR}/src)

set(CMAKE_POSITION_INDEPENDENT_CODE ON)
# musl takes the stack size of threads from the program's header, and defaults to 128 KiB. This is glibc's usual size.
add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:LINKER:-z,stack-size=8388608>)
if(CMAKE_C_COMPILER_ID STREQUAL GNU)
  # GCC zeroes structures of more than 80 bytes with "rep stos", which is slow to start: that was 6 % of the client's time for a read.
  if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    add_compile_options(-mmemset-strategy=vector_loop:256:noalign,libcall:-1:noalign)
  endif()
  # By default, {0} clears only the first member of a union. protoc-c initializes each oneof that way.
  add_compile_options(-fzero-init-padding-bits=unions)
endif()
if(MCOMP_SANITIZE)
  add_compile_options(-fsanitize=${MCOMP_SANITIZE} -fno-omit-frame-pointer -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${MCOMP_SANITIZE})
  # Tests start thousands of programs, which would otherwise each relocate the sanitizers' tables.
  add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:-no-pie>)
endif()
if(MCOMP_SANITIZE STREQUAL thread)
  target_sources(mcomp_flags INTERFACE $<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:${PROJECT_SOURCE_DIR}/test/lib/tsan_epoll.c>)
endif()
if(MCOMP_SANITIZE STREQUAL thread AND CMAKE_C_COMPILER_ID STREQUAL GNU)
  add_compile_options(-Wno-tsan) # the fences of copy.h order only atomic accesses
endif()
# UBSan's checks of each pointer access dominate the size and start-up time of a program, and mostly repeat those of AddressSanitizer. mcomp_part() enables
# them only for the code that computes addresses in shared memory and files. Fuzz targets have them everywhere.
set(pointer_checks null,alignment,pointer-overflow,object-size)
if(MCOMP_SANITIZE MATCHES undefined)
  add_compile_options(-fno-sanitize=${pointer_checks})
endif()

if(MCOMP_FUZZ)
  if(NOT CMAKE_C_COMPILER_ID STREQUAL "Clang")
    message(FATAL_ERROR "MCOMP_FUZZ needs clang, which brings libFuzzer. On Debian: scripts/install-deps fuzz; then cmake --preset fuzz")
  endif()
  # The parts under test are instrumented too, or the fuzzer would not see which inputs are new to them.
  set(fuzz_flags -fsanitize=fuzzer-no-link,address,undefined -fno-omit-frame-pointer -fno-sanitize-recover=all)
  add_compile_options(${fuzz_flags})
  add_link_options(${fuzz_flags})
endif()

# mcomp_part(NAME SOURCES... [EXCEPT FILES...] [LINK LIBS...]): the static library mcomp_NAME. A directory among SOURCES stands for its .c files.
function(mcomp_part name)
  cmake_parse_arguments(PART "" "" "EXCEPT;LINK" ${ARGN})
  list(TRANSFORM PART_UNPARSED_ARGUMENTS REPLACE "^\\.$" "*.c")
  list(TRANSFORM PART_UNPARSED_ARGUMENTS APPEND "/*.c" REGEX "^[^.]+$")
  file(GLOB sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} ${PART_UNPARSED_ARGUMENTS})
  list(REMOVE_ITEM sources ${PART_EXCEPT} "")
  add_library(mcomp_${name} STATIC ${sources})
  target_link_libraries(mcomp_${name} PUBLIC ${PART_LINK} PRIVATE mcomp_flags)
  if(MCOMP_SANITIZE MATCHES undefined AND CMAKE_CURRENT_SOURCE_DIR MATCHES "/src/(core|storage)$")
    target_compile_options(mcomp_${name} PRIVATE -fsanitize=${pointer_checks})
  endif()
  # Under ThreadSanitizer, only these parts run long enough to repay the time that optimizing takes.
  if(MCOMP_SANITIZE STREQUAL thread AND CMAKE_CURRENT_SOURCE_DIR MATCHES "/src/(base|core|net|storage)$")
    target_compile_options(mcomp_${name} PRIVATE -O1)
  endif()
  target_include_directories(mcomp_${name} PUBLIC ${PROJECT_SOURCE_DIR}/include ${PROJECT_SOURCE_DIR}/src)
endfunction()
