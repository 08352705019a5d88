# SPDX-License-Identifier: Apache-2.0
# The wire protocol is what was published, and the check that says so finds every kind of breach.
mcomp_add_test(proto-check ${MCOMP_PYTHON} ${CMAKE_SOURCE_DIR}/scripts/proto-check)
mcomp_add_test(proto-check-itself ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_proto_check.py)
set_tests_properties(proto-check proto-check-itself PROPERTIES TIMEOUT 900 LABELS compat/proto SKIP_RETURN_CODE 77 ENVIRONMENT "${python_environment}")
