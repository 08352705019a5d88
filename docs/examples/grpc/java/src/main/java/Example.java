// SPDX-License-Identifier: Apache-2.0
// Writes and reads bytes, counts a visit, and saves a snapshot of the grid to backup.mcsnap.
//
//     mkdir -p src/main/proto && cp /usr/share/mcomp/proto/mcomp/api/v1/api.proto src/main/proto
//     mvn -q compile exec:java -Dexec.args=127.0.0.1:7100
import com.google.protobuf.ByteString;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import java.io.FileOutputStream;
import mcomp.api.v1.*;

public class Example {
    public static void main(String[] args) throws Exception {
        var channel = Grpc.newChannelBuilder(args[0], InsecureChannelCredentials.create()).build();
        var grid = GridServiceGrpc.newBlockingStub(channel);

        grid.createResource(CreateResourceRequest.newBuilder().setName("note").setSizeBytes(4096).setRegion(RegionOptions.getDefaultInstance()).build());
        grid.write(WriteRequest.newBuilder().setRegion("note").setData(ByteString.copyFromUtf8("hello")).build());
        System.out.println(grid.read(ReadRequest.newBuilder().setRegion("note").setLength(5).build()).getData().toStringUtf8());

        var visits = grid.increment(IncrementRequest.newBuilder().setDictionary("visits").setKey("ana").setInteger(1).build());
        System.out.println("visits: " + visits.getValue().getInteger());

        var name = grid.takeSnapshot(TakeSnapshotRequest.getDefaultInstance()).getSnapshot().getName();
        try (var file = new FileOutputStream("backup.mcsnap")) {
            for (var parts = grid.fetchSnapshot(FetchSnapshotRequest.newBuilder().setName(name).build()); parts.hasNext(); )
                parts.next().getData().writeTo(file);
        }
        channel.shutdown();
    }
}
