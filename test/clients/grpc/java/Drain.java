// SPDX-License-Identifier: Apache-2.0
import java.util.List;
import mcomp.api.v1.*;

/** Finishes jobs through the example's Grid.java. failover.py describes the arguments. */
public class Drain {
    public static void main(String[] args) throws Exception {
        var take = TakeJobRequest.newBuilder().setQueue("work").setWaitMs(Grid.POLL_MS).build();
        try (var grid = new Grid(List.of(args[0]))) {
            for (int left = Integer.parseInt(args[1]); left > 0; ) {
                var taken = grid.poll(stub -> stub.takeJob(take));
                var finish = Operation.newBuilder().setFinishJob(FinishJobRequest.newBuilder().setJobToken(taken.getJob().getJobToken()));
                if (taken.hasJob() && grid.transact(finish.build()).getCommitted()) left--;
            }
        }
    }
}
