# SPDX-License-Identifier: Apache-2.0
# What the pages say and show is so.
foreach(example hello transfer lock share_array job_queue leader sessions)
  add_executable(docs_${example} ${CMAKE_SOURCE_DIR}/docs/examples/${example}.c)
  target_link_libraries(docs_${example} PRIVATE mcomp_shared mcomp_flags)
endforeach()

# mcomp_docs_test(NAME SCRIPT [ARGUMENT...]): run by ctest as docs-NAME.
function(mcomp_docs_test name script)
  mcomp_add_test(docs-${name} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/${script} ${ARGN})
  set_tests_properties(docs-${name} PROPERTIES TIMEOUT 1800 LABELS docs SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
endfunction()

mcomp_docs_test(alerts test_alerts.py)
mcomp_docs_test(links check_links.py)
mcomp_docs_test(claims check_claims.py)
mcomp_docs_test(checks-themselves test_checks.py)
mcomp_docs_test(chart ../bench/goals/chart --check)
mcomp_docs_test(commands test_commands.py)
mcomp_docs_test(exchange test_exchange.py)
mcomp_docs_test(hello test_hello.py)
mcomp_docs_test(clients test_clients.py)
mcomp_docs_test(tasks test_tasks.py)
set_tests_properties(docs-tasks PROPERTIES DEPENDS clients-node-build)
mcomp_docs_test(local-grid test_local_grid.py)
mcomp_docs_test(sizes test_sizes.py)
mcomp_docs_test(recipes test_recipes.py)
mcomp_docs_test(libraft test_libraft.py)
mcomp_docs_test(units test_units.py)
mcomp_docs_test(site test_site.py)
mcomp_docs_test(readme test_readme.py)
mcomp_needs_shared_memory(docs-local-grid docs-readme)
