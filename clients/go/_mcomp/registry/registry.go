// SPDX-License-Identifier: Apache-2.0

// Package registry registers the client's descriptors for the frozen packages mcomppb and snapshotpb.
package registry

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// RegisterFile adds a file to the global registry, unless one of its types is already there, which would panic.
// A type of a frozen package also appears in the client's file once StatusResult or Header has a field of that type.
func RegisterFile(file protoreflect.FileDescriptor) {
	for i := 0; i < file.Messages().Len(); i++ {
		if isRegistered(file.Messages().Get(i)) {
			return
		}
	}
	for i := 0; i < file.Enums().Len(); i++ {
		if isRegistered(file.Enums().Get(i)) {
			return
		}
	}
	protoregistry.GlobalFiles.RegisterFile(file)
}

func isRegistered(descriptor protoreflect.Descriptor) bool {
	_, err := protoregistry.GlobalFiles.FindDescriptorByName(descriptor.FullName())
	return err == nil
}
