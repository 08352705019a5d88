// SPDX-License-Identifier: Apache-2.0
// Writes and reads bytes, counts a visit under a lock, and saves a snapshot of the grid to backup.mcsnap.
//
//     mkdir -p src/main/proto && cp /usr/share/mcomp/proto/mcomp/api/v1/api.proto src/main/proto
//     export MAVEN_OPTS=--enable-native-access=ALL-UNNAMED
//     mvn -q compile exec:java -Dexec.args=127.0.0.1:7100,127.0.0.1:7101,127.0.0.1:7102
//
// For TLS, add four arguments: demo tls/ca.crt tls/user-bo.crt tls/user-bo.key
import com.google.protobuf.ByteString;
import java.io.*;
import java.time.Duration;
import java.util.List;
import mcomp.api.v1.*;

public class Example {
    public static void main(String[] args) throws Exception {
        try (var grid = connect(List.of(args[0].split(",")), args)) {
            writeNote(grid);
            countVisit(grid);
            saveSnapshot(grid);
        }
    }

    static Grid connect(List<String> addresses, String[] args) throws IOException {
        return args.length == 1 ? new Grid(addresses) : Grid.withTls(addresses, args[1], new File(args[2]), new File(args[3]), new File(args[4]));
    }

    static void writeNote(Grid grid) throws InterruptedException {
        var region = CreateResourceRequest.newBuilder().setName("note").setSizeBytes(4096).setRegion(RegionOptions.getDefaultInstance()).build();
        grid.retry(stub -> stub.createResource(region));
        grid.transact(Operation.newBuilder().setWrite(WriteRequest.newBuilder().setRegion("note").setData(ByteString.copyFromUtf8("hello"))).build());
        var note = grid.retry(stub -> stub.read(ReadRequest.newBuilder().setRegion("note").setLength(5).build()));
        System.out.println(note.getData().toStringUtf8());
    }

    static void countVisit(Grid grid) throws InterruptedException {
        var increment = Operation.newBuilder().setIncrement(IncrementRequest.newBuilder().setDictionary("visits").setKey("ana").setInteger(1)).build();
        for (boolean counted = false; !counted; ) {
            try (var lock = grid.lock("reception")) {
                counted = grid.transact(lock.check(), increment).getCommitted(); // false if the lock was lost
            }
        }
        // The response to a retry may lack the sum, so read it.
        var visits = grid.retry(stub -> stub.get(GetRequest.newBuilder().setDictionary("visits").setKey("ana").build()));
        System.out.println("visits: " + visits.getEntry().getValue().getInteger());
    }

    static void saveSnapshot(Grid grid) {
        grid.attempt(Duration.ofHours(1), stub -> {
            var name = stub.takeSnapshot(TakeSnapshotRequest.getDefaultInstance()).getSnapshot().getName();
            try (var file = new FileOutputStream("backup.mcsnap")) {
                for (var parts = stub.fetchSnapshot(FetchSnapshotRequest.newBuilder().setName(name).build()); parts.hasNext(); )
                    parts.next().getData().writeTo(file);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            return name;
        });
    }
}
