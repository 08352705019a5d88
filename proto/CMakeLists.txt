# SPDX-License-Identifier: Apache-2.0
foreach(name mcomp snapshot copies council)
  set(made ${CMAKE_CURRENT_BINARY_DIR}/${name}.pb-c.c ${CMAKE_CURRENT_BINARY_DIR}/${name}.pb-c.h)
  add_custom_command(
    OUTPUT ${made}
    COMMAND ${PROTOC_C} --c_out=${CMAKE_CURRENT_BINARY_DIR} --proto_path=${CMAKE_CURRENT_SOURCE_DIR} ${name}.proto
    DEPENDS ${name}.proto
    VERBATIM)
  list(APPEND generated ${made})
endforeach()
add_library(mcomp_proto STATIC ${generated})
target_include_directories(mcomp_proto SYSTEM PUBLIC ${CMAKE_CURRENT_BINARY_DIR})
target_compile_options(mcomp_proto PRIVATE -fvisibility=hidden)
target_link_libraries(mcomp_proto PUBLIC PkgConfig::PROTOBUF_C)
install(FILES mcomp.proto snapshot.proto DESTINATION ${CMAKE_INSTALL_DATADIR}/mcomp/proto)
install(FILES mcomp/api/v1/api.proto DESTINATION ${CMAKE_INSTALL_DATADIR}/mcomp/proto/mcomp/api/v1)

# The gRPC services of mcompd. Each gets C messages, and its descriptor for reflection.
set(services mcomp/api/v1/api grpc/health/v1/health grpc/reflection/v1/reflection)
foreach(path ${services})
  get_filename_component(name ${path} NAME)
  set(made ${CMAKE_CURRENT_BINARY_DIR}/${name}.pb-c.c ${CMAKE_CURRENT_BINARY_DIR}/${name}.pb-c.h ${CMAKE_CURRENT_BINARY_DIR}/${name}.descriptor)
  add_custom_command(
    OUTPUT ${made}
    COMMAND ${CMAKE_COMMAND} "-DPROTOC_C=${PROTOC_C}" -DROOT=${CMAKE_CURRENT_SOURCE_DIR} -DPROTO=${path}.proto
      -P ${PROJECT_SOURCE_DIR}/cmake/CompileService.cmake
    DEPENDS ${path}.proto ${PROJECT_SOURCE_DIR}/cmake/CompileService.cmake
    VERBATIM)
  list(APPEND generated_services ${made})
endforeach()
add_library(mcomp_services STATIC ${generated_services})
target_include_directories(mcomp_services SYSTEM PUBLIC ${CMAKE_CURRENT_BINARY_DIR})
target_link_libraries(mcomp_services PUBLIC PkgConfig::PROTOBUF_C)

if(MCOMP_SANITIZE) # The generated code is mostly tables for libprotobuf-c, which is not instrumented either.
  target_compile_options(mcomp_proto PRIVATE -fno-sanitize=all)
  target_compile_options(mcomp_services PRIVATE -fno-sanitize=all)
endif()
