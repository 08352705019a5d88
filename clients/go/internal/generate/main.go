// SPDX-License-Identifier: Apache-2.0

// Command generate makes the messages of the protocol from proto/*.proto, with protoc. It is run in the module's folder, and writes there or, if it has an
// argument, to that folder.
//
// The package of the client imports no other one of its module, so that it can be built under any path. All messages are its own there.
// What its users get to see, such as StatusResult, has names for them in shown.pb.go, with the fields in the comments, so that go doc shows these and not the
// methods of generated code.
package main

import (
	"bytes"
	"fmt"
	"go/format"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/cmd/protoc-gen-go/internal_gengo"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// A source is a file of proto/, and what becomes of it.
type source struct {
	name   string // without .proto
	shown  string // the message that users of the client get to see, with all that it consists of
	from   string // the file that these go to
	prefix string // of their names for users of the client's package
	own    string // of all names in generated code there
}

var sources = []source{
	{"mcomp", "StatusResult", "status", "", "pb"},
	{"snapshot", "Header", "header", "Snapshot", "snap"},
}

func main() {
	to := "."
	if len(os.Args) > 1 {
		to = os.Args[1]
	}
	names := new(bytes.Buffer)
	names.WriteString(namesHead)
	for _, s := range sources {
		if err := s.generate(to, names); err != nil {
			fail(err)
		}
	}
	text, err := format.Source(names.Bytes())
	if err == nil {
		err = os.WriteFile(filepath.Join(to, "shown.pb.go"), text, 0o666)
	}
	if err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "generate:", err)
	os.Exit(1)
}

func (s source) generate(to string, names *bytes.Buffer) error {
	all, err := s.describe()
	if err != nil {
		return err
	}
	shown, others := s.divide(all)
	if err = s.write(to, []*descriptorpb.FileDescriptorProto{shown, others}, others, nil); err != nil {
		return err
	}
	return s.write(to, []*descriptorpb.FileDescriptorProto{shown}, shown, names)
}

// describe has protoc read the file.
func (s source) describe() (*descriptorpb.FileDescriptorProto, error) {
	folder, err := os.MkdirTemp("", "mcomp-generate-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(folder)
	out := filepath.Join(folder, "set")
	protoc := exec.Command("protoc", "--proto_path=../../proto", "--include_source_info", "--descriptor_set_out="+out, s.name+".proto")
	protoc.Stderr = os.Stderr
	if err = protoc.Run(); err != nil {
		return nil, fmt.Errorf("protoc: %w", err)
	}
	raw, err := os.ReadFile(out)
	if err != nil {
		return nil, err
	}
	set := new(descriptorpb.FileDescriptorSet)
	if err = proto.Unmarshal(raw, set); err != nil {
		return nil, err
	}
	return set.File[0], nil
}

// divide makes two files of one, of which the second imports the first. Their names are the project's own, whatever others call theirs.
func (s source) divide(all *descriptorpb.FileDescriptorProto) (shown, others *descriptorpb.FileDescriptorProto) {
	scope := "." + all.GetPackage() + "."
	wanted := map[string]bool{}
	var want func(name string)
	want = func(name string) {
		if wanted[name] {
			return
		}
		wanted[name] = true
		for _, message := range all.MessageType {
			for _, field := range message.Field {
				if scope+message.GetName() == name && field.TypeName != nil {
					want(field.GetTypeName())
				}
			}
		}
	}
	want(scope + s.shown)
	part := func(path string, has bool) *descriptorpb.FileDescriptorProto {
		file := &descriptorpb.FileDescriptorProto{Name: proto.String("mcomp/" + path + ".proto"), Package: all.Package, Syntax: all.Syntax}
		const enums, messages = 5, 4 // fields of FileDescriptorProto, in the paths of comments
		moved := map[[2]int32]int32{}
		for i, enum := range all.EnumType {
			if wanted[scope+enum.GetName()] == has {
				moved[[2]int32{enums, int32(i)}] = int32(len(file.EnumType))
				file.EnumType = append(file.EnumType, enum)
			}
		}
		for i, message := range all.MessageType {
			if wanted[scope+message.GetName()] == has {
				moved[[2]int32{messages, int32(i)}] = int32(len(file.MessageType))
				file.MessageType = append(file.MessageType, message)
			}
		}
		file.SourceCodeInfo = new(descriptorpb.SourceCodeInfo)
		for _, location := range all.SourceCodeInfo.Location {
			if len(location.Path) < 2 {
				continue
			}
			if to, here := moved[[2]int32{location.Path[0], location.Path[1]}]; here {
				location = proto.Clone(location).(*descriptorpb.SourceCodeInfo_Location)
				location.Path[1] = to
				file.SourceCodeInfo.Location = append(file.SourceCodeInfo.Location, location)
			}
		}
		return file
	}
	shown, others = part(s.from, true), part(s.name, false)
	others.Dependency = []string{shown.GetName()}
	return shown, others
}

// write generates the Go of one of the files into a folder. names, unless nil, gets the names for users of what the file has.
func (s source) write(folder string, files []*descriptorpb.FileDescriptorProto, file *descriptorpb.FileDescriptorProto, names *bytes.Buffer) error {
	request := &pluginpb.CodeGeneratorRequest{FileToGenerate: []string{file.GetName()}, ProtoFile: files}
	parameters := []string{}
	for _, f := range files {
		parameters = append(parameters, fmt.Sprintf("M%s=./mcomp;mcomp", f.GetName())) // protogen wants a slash in a path
	}
	request.Parameter = proto.String(strings.Join(parameters, ","))
	plugin, err := protogen.Options{}.New(request)
	if err != nil {
		return err
	}
	for _, f := range plugin.Files {
		rename(f.Enums, f.Messages, s.own)
	}
	generated := plugin.FilesByPath[file.GetName()]
	if names != nil {
		s.writeNames(names, generated)
	}
	generated.GoDescriptorIdent.GoName = "f" + generated.GoDescriptorIdent.GoName[1:]
	text, err := internal_gengo.GenerateFile(plugin, generated).Content()
	if err != nil {
		return err
	}
	// so that a program may have messages of the same names, such as from a copy of proto/*.proto
	text = []byte(strings.NewReplacer("protoimpl.TypeBuilder{\n", "protoimpl.TypeBuilder{\n\t\tTypeRegistry: ownTypes,\n",
		"protoimpl.DescBuilder{\n", "protoimpl.DescBuilder{\n\t\t\tFileRegistry:  ownFiles,\n").Replace(string(text)))
	if text, err = format.Source(text); err != nil {
		return err
	}
	if err = os.MkdirAll(folder, 0o777); err != nil {
		return err
	}
	path := filepath.Join(folder, strings.TrimSuffix(filepath.Base(file.GetName()), ".proto")+".pb.go")
	return os.WriteFile(path, text, 0o666)
}

// rename gives all Go types of messages and enums a prefix.
func rename(enums []*protogen.Enum, messages []*protogen.Message, prefix string) {
	for _, enum := range enums {
		enum.GoIdent.GoName = prefix + enum.GoIdent.GoName
		for _, value := range enum.Values {
			value.GoIdent.GoName = prefix + value.GoIdent.GoName
		}
	}
	for _, message := range messages {
		message.GoIdent.GoName = prefix + message.GoIdent.GoName
		for _, field := range message.Fields {
			field.GoIdent.GoName = prefix + field.GoIdent.GoName
		}
		for _, oneof := range message.Oneofs {
			oneof.GoIdent.GoName = prefix + oneof.GoIdent.GoName
		}
		rename(message.Enums, message.Messages, prefix)
	}
}
