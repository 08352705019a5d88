# SPDX-License-Identifier: Apache-2.0
# usage: cmake -DPROTOC_C=PROGRAM -DROOT=DIRECTORY -DPROTO=PATH/NAME.proto -P CompileService.cmake
#
# Writes NAME.pb-c.c, NAME.pb-c.h and NAME.descriptor to the current directory.
get_filename_component(name ${PROTO} NAME_WE)

# protobuf-c's strings end at the first NUL, which a key may contain. So its code is generated from a copy in which each string is bytes. The two have the
# same encoding. protobuf-c's own services are not used. Former strings are marked as deprecated, the only option that reaches their descriptors.
file(READ ${ROOT}/${PROTO} text)
string(REGEX REPLACE "(\n +(repeated )?)string ([^;]*);" "\\1bytes \\3 [deprecated = true];" text "${text}")
string(REGEX REPLACE "\nservice [A-Za-z]+ {(\n [^\n]*|\n)*\n}" "" text "${text}")
file(WRITE ${name}.proto "${text}")
execute_process(COMMAND ${PROTOC_C} --c_out=. ${name}.proto RESULT_VARIABLE failed)

# Turn that mark into a flag of its own: FIELD_FLAG_TEXT in src/server/gateway/decode.h.
if(NOT failed)
  file(READ ${name}.pb-c.c code)
  string(REPLACE "PROTOBUF_C_FIELD_FLAG_DEPRECATED" "0x10000" code "${code}")
  file(WRITE ${name}.pb-c.c "${code}")
  file(READ ${name}.pb-c.h code)
  string(REPLACE " PROTOBUF_C__DEPRECATED" "" code "${code}")
  file(WRITE ${name}.pb-c.h "${code}")
endif()

# The original file's FileDescriptorSet, for #embed. It includes the comments, which tools show to their users.
if(NOT failed)
  execute_process(COMMAND ${PROTOC_C} --proto_path=${ROOT} --include_source_info --descriptor_set_out=${name}.descriptor ${PROTO} RESULT_VARIABLE failed)
endif()
if(failed)
  message(FATAL_ERROR "cannot compile ${PROTO}")
endif()
