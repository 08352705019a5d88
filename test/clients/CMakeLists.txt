# SPDX-License-Identifier: Apache-2.0
# The clients in other languages, each with the usual tools of its language, against the servers as released.
if(MCOMP_SANITIZE)
  return()
endif()

# mcomp_client_test(NAME LANGUAGE COMMAND...): run by ctest as clients-NAME, in the directory of that client. The tests of installation and of takeovers run
# only if NAME has that word.
function(mcomp_client_test name language)
  mcomp_add_test(clients-${name} ${ARGN} WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}/clients/${language})
  set(install 0)
  set(takeover 0)
  if(name MATCHES install)
    set(install 1)
  elseif(name MATCHES "takeover|^go$|^go-race$")
    set(takeover 1)
  endif()
  set_tests_properties(clients-${name} PROPERTIES TIMEOUT 1800 LABELS clients SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770")
  if(language STREQUAL go) # the first one fills the compiler's cache for the second
    set_tests_properties(clients-${name} PROPERTIES RESOURCE_LOCK clients-go)
  elseif(language STREQUAL node AND NOT name MATCHES "^(node-build|packages)$") # or it would wait for that build, and keep other tests from starting
    set_tests_properties(clients-${name} PROPERTIES DEPENDS clients-node-build)
  endif()
  set_property(TEST clients-${name} APPEND PROPERTY ENVIRONMENT "MCOMP_TEST_INSTALL=${install};MCOMP_TEST_TAKEOVER=${takeover}")
endfunction()

mcomp_client_test(node-build node ${CMAKE_SOURCE_DIR}/clients/node/test/run --build)
set_tests_properties(clients-node-build PROPERTIES COST 5000) # early, since many tests wait for it

add_executable(scenario_runner runner/c/main.c)
target_link_libraries(scenario_runner PRIVATE mcomp_shared mcomp_flags PkgConfig::JANSSON)
add_executable(under_faults under_faults/c/main.c)
target_link_libraries(under_faults PRIVATE mcomp_shared mcomp_flags)
add_executable(across_nodes across_nodes/c/main.c)
target_link_libraries(across_nodes PRIVATE mcomp_shared mcomp_flags)
add_executable(default_grid default_grid/c/main.c)
target_link_libraries(default_grid PRIVATE mcomp_shared mcomp_flags)
add_executable(addresses_runner addresses/c/main.c)
target_link_libraries(addresses_runner PRIVATE mcomp_shared mcomp_flags)
add_executable(shutdown_worker shutdown/c/main.c)
target_link_libraries(shutdown_worker PRIVATE mcomp_shared mcomp_flags)
add_executable(any_name_runner any_name/c/main.c)
target_link_libraries(any_name_runner PRIVATE mcomp_shared mcomp_flags)
mcomp_client_test(any_name node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/any_name.py)

add_executable(distinct_names_runner distinct_names/c/main.c)
target_link_libraries(distinct_names_runner PRIVATE mcomp_shared mcomp_flags)
mcomp_client_test(distinct_names node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/distinct_names.py)
mcomp_client_test(default_grid node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/default_grid.py)
mcomp_client_test(addresses node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/addresses.py)
mcomp_client_test(reconnect node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/reconnect.py)
mcomp_client_test(scenarios node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/scenarios.py)
mcomp_client_test(under_faults node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/under_faults.py)
mcomp_client_test(across_nodes node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/across_nodes.py)
mcomp_client_test(shutdown node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/shutdown.py)
mcomp_client_test(many_queues node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/many_queues.py)
mcomp_client_test(lock_leases node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/lock_leases.py)
mcomp_client_test(scaling node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/scaling.py)
mcomp_client_test(growth node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/growth.py)
mcomp_client_test(array_sums python ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/array_sums.py Faults)
mcomp_client_test(array_sums-long python ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/array_sums.py Upgrade Checkpoints)
set_property(TEST clients-array_sums-long APPEND PROPERTY LABELS long)

set(python_waits test_array test_interrupts test_pair test_snapshots) # for half of the time, mostly for time-outs: beside the others
set(python_compute test_array_axes test_array_concurrency test_array_model test_array_offload test_array_tables test_array_writes)
set(python_stress test_bursts test_call_order test_contention test_job_processes)
mcomp_client_test(python-stress python ${MCOMP_PYTHON} tests ${python_stress})
mcomp_client_test(python python ${MCOMP_PYTHON} tests --except ${python_stress} test_array_basics test_django ${python_waits} ${python_compute})
mcomp_client_test(python-compute python ${MCOMP_PYTHON} tests ${python_compute})
mcomp_client_test(python-arrays python ${MCOMP_PYTHON} tests test_array_basics)
mcomp_client_test(python-newest python ${CMAKE_CURRENT_SOURCE_DIR}/newest_python)
mcomp_client_test(python-waits python ${MCOMP_PYTHON} tests ${python_waits})
mcomp_client_test(python-django python ${MCOMP_PYTHON} tests test_django)
mcomp_client_test(python-install python ${MCOMP_PYTHON} tests test_package.Sources test_package.OtherSystems.test_pip_installs_it_without_a_registry)
mcomp_client_test(python-takeover python ${MCOMP_PYTHON} tests test_takeover)
set(node_stress bursts contention lifetime limits memory order)
file(GLOB node_files CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR}/clients/node/test ${CMAKE_SOURCE_DIR}/clients/node/test/*.test.ts)
list(TRANSFORM node_files REPLACE "\\.test\\.ts$" "")
list(REMOVE_ITEM node_files ${node_stress})
mcomp_client_test(node node ${CMAKE_SOURCE_DIR}/clients/node/test/run ${node_files})
mcomp_client_test(node-stress node ${CMAKE_SOURCE_DIR}/clients/node/test/run ${node_stress})
mcomp_client_test(node-install node ${CMAKE_SOURCE_DIR}/clients/node/test/run plugins)
mcomp_client_test(node-takeover node ${CMAKE_SOURCE_DIR}/clients/node/test/run takeover)

set(go_test go test -count=1 -timeout=1700s)
# With the default compiler flags, these share Go's build cache with scripts/lint and the other tests.
mcomp_client_test(go go ${go_test} -vet=off .)
mcomp_client_test(go-install go ${go_test} -vet=off -short -run "^Test(FromGit|OldPath|Examples)$" .)
# The race detector compiles all dependencies again, which takes longer than the tests. It also turns off the raw system calls that programs use on Linux.
mcomp_client_test(go-race go ${go_test} -race -vet=off "-gcflags=all=-l -dwarf=false" .)
set_property(TEST clients-go-race APPEND PROPERTY LABELS long)
mcomp_client_test(go-otel go ${go_test} -vet=off ./otelmcomp)

mcomp_client_test(pytorch-short python ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/pytorch.py)
set_property(TEST clients-pytorch-short APPEND PROPERTY ENVIRONMENT MCOMP_TEST_SCALE=0.5)

# These build or analyze a whole client again. The one for Go also vets all packages.
mcomp_client_test(go-install-long go ${go_test} -run "^Test(FromGit|OldPath|OwnMessages)$" ./...)
mcomp_client_test(node-install-long node ${CMAKE_SOURCE_DIR}/clients/node/test/run git_install package)
mcomp_client_test(python-install-long python ${MCOMP_PYTHON} tests test_package.Package test_package.OtherSystems)
mcomp_client_test(packages node ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/packages.py)
mcomp_client_test(pytorch python ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/pytorch.py)
mcomp_client_test(python-free-threaded python ${CMAKE_CURRENT_SOURCE_DIR}/free_threaded)
set_property(TEST clients-go-install-long clients-node-install-long clients-python-install-long clients-packages clients-pytorch
  clients-python-free-threaded APPEND PROPERTY LABELS long)
set_tests_properties(clients-pytorch clients-pytorch-short PROPERTIES RESOURCE_LOCK clients-pytorch) # they install into the same cache

# Cheaper tests in CI cover the ordinary use of what these stress.
set_property(TEST clients-python-stress clients-node-stress clients-many_queues clients-reconnect APPEND PROPERTY LABELS long)

# Stock gRPC clients.
foreach(language Python Go Java Rust Grpcurl)
  string(TOLOWER clients-grpc-${language} name)
  mcomp_add_test(${name} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/grpc/stock.py ${language})
  set_tests_properties(${name} PROPERTIES TIMEOUT 1800 LABELS clients SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
endforeach()
# These are slow to compile. In CI, Python uses the same API, and integration-grpc_standard covers reflection.
set_property(TEST clients-grpc-go clients-grpc-java clients-grpc-rust clients-grpc-grpcurl APPEND PROPERTY LABELS long)
