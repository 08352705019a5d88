# SPDX-License-Identifier: Apache-2.0
# Programs for 64-bit ARM, made and tested on another processor: test/platform/arm64/run uses this. MCOMP_SYSROOT has Debian's arm64 libraries.
set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_SYSTEM_PROCESSOR aarch64)
set(CMAKE_LIBRARY_ARCHITECTURE aarch64-linux-gnu)
list(APPEND CMAKE_TRY_COMPILE_PLATFORM_VARIABLES MCOMP_SYSROOT)
set(CMAKE_SYSROOT ${MCOMP_SYSROOT})
set(CMAKE_C_COMPILER clang-22) # Debian's cross GCC is too old.
set(CMAKE_C_COMPILER_TARGET aarch64-linux-gnu)
set(CMAKE_LINKER /usr/bin/aarch64-linux-gnu-ld CACHE FILEPATH "") # These two create libmcomp.a.
set(CMAKE_OBJCOPY /usr/bin/aarch64-linux-gnu-objcopy CACHE FILEPATH "")
set(CMAKE_CROSSCOMPILING_EMULATOR qemu-aarch64 -L ${MCOMP_SYSROOT})
set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_PACKAGE ONLY)
set(ENV{PKG_CONFIG_LIBDIR} ${MCOMP_SYSROOT}/usr/lib/aarch64-linux-gnu/pkgconfig:${MCOMP_SYSROOT}/usr/share/pkgconfig)
set(ENV{PKG_CONFIG_SYSROOT_DIR} ${MCOMP_SYSROOT})
