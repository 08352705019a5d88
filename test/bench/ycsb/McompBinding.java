// SPDX-License-Identifier: Apache-2.0
import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.List;
import mcomp.api.v1.*;

/** One Grid of the manual's example for all threads. An update is sent once, as the peers' clients do, or in "A-keyed" with an idempotency key. */
public class McompBinding extends Binding {
    private static final Duration TIMEOUT = Duration.ofSeconds(10);
    private static Grid grid;

    @Override public void init() {
        synchronized (McompBinding.class) {
            if (grid == null) grid = new Grid(List.of(addresses()));
        }
    }

    @Override byte[] get(String key) throws InterruptedException {
        var response = grid.retry(stub -> stub.get(GetRequest.newBuilder().setDictionary(TABLE).setKey(key).build()));
        return response.hasEntry() ? response.getEntry().getValue().getData().toByteArray() : null;
    }

    @Override void put(String key, byte[] value) throws InterruptedException {
        var put = PutRequest.newBuilder().setDictionary(TABLE).setKey(key).setValue(Value.newBuilder().setData(ByteString.copyFrom(value))).build();
        boolean stored = Phases.phase.equals("A-keyed")
            ? grid.transact(Operation.newBuilder().setPut(put).build()).getCommitted()
            : grid.attempt(TIMEOUT, stub -> stub.put(put)).getStored();
        if (!stored) throw new IllegalStateException(key + " was not stored");
    }
}
