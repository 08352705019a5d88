// SPDX-License-Identifier: Apache-2.0

// Command old imports the client under its former path, "mcomp". It prints "all is well", or panics.
package main

import (
	"context"
	"fmt"
	"os"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"example.com/library"
	"mcomp"
	"mcomp/_mcomp/registry"
	"mcomp/mcomppb"
	"mcomp/snapshotpb"
)

func must(ok bool, what ...any) {
	if !ok {
		panic(fmt.Sprint(what...))
	}
}

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, "")
	must(err == nil, err)
	defer grid.Close()
	lock := library.Lock{Grid: grid}
	must(lock.Grid.Write(ctx, 64, []byte("old")) == nil)

	var status *mcomppb.StatusResult
	status, err = grid.Status(ctx, 1)
	must(err == nil && status.RestoreState == mcomppb.RestoreState_RESTORE_STATE_UNSPECIFIED && mcomppb.RestoreState_name[1] != "", err, status)
	must(status.RestoreState == mcomp.RestoreState_RESTORE_STATE_UNSPECIFIED && mcomp.RestoreState_value[mcomp.RestoreState_name[1]] == 1, status)
	must(status.CopyRole == mcomp.CopyRole_COPY_ROLE_UNSPECIFIED && mcomp.CopyRole_value[mcomp.CopyRole_name[1]] == 1, status)
	snapshot, err := mcomp.OpenSnapshot(os.Args[1])
	must(err == nil, err)
	defer snapshot.Close()
	name, nodes := library.Describe(status, snapshot.Header())
	must(name != "" && nodes == 3, name, nodes)

	answer := &mcomppb.Response{Id: 1, Status: mcomppb.Status_STATUS_OK, Result: &mcomppb.Response_NodeStatus{NodeStatus: status}}
	raw, err := proto.Marshal(answer)
	must(err == nil, err)
	back := new(mcomppb.Response)
	must(proto.Unmarshal(raw, back) == nil && proto.Equal(answer, back), back)
	packed, err := anypb.New(back.GetNodeStatus())
	must(err == nil, err)
	text, err := protojson.Marshal(packed)
	must(err == nil, err)
	must(protojson.Unmarshal(text, packed) == nil, string(text))
	record := &snapshotpb.Record{Kind: &snapshotpb.Record_Header{Header: snapshot.Header()}}
	must(proto.Equal(record, proto.Clone(record)))
	registry.RegisterFile(mcomppb.File_mcomp_proto) // names that clash must not panic
	fmt.Println("all is well")
}
