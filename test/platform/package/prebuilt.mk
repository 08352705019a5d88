# SPDX-License-Identifier: Apache-2.0
# Named in $MAKEFILES, this makes debian/rules package the programs in $MCOMP_BUILD instead of compiling them again.
# For tests only: the relative paths in libmcomp-dev's pkg-config and CMake files do not follow the move below.
override_dh_auto_build override_dh_dwz:

override_dh_auto_install:
	DESTDIR="$(CURDIR)/debian/tmp" cmake --install "$(MCOMP_BUILD)" --prefix /usr
	cd debian/tmp/usr/lib && mv libmcomp* cmake pkgconfig $(DEB_HOST_MULTIARCH)/
