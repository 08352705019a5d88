// SPDX-License-Identifier: Apache-2.0
import java.time.Duration;
import java.util.List;
import mcomp.api.v1.*;

/** Makes one call through the example's Grid.java, without retries. Has the arguments of Example. */
public class Probe {
    public static void main(String[] args) throws Exception {
        try (var grid = Example.connect(List.of(args[0]), args)) {
            grid.attempt(Duration.ofMinutes(4), stub -> stub.getGrid(GetGridRequest.getDefaultInstance()));
        }
    }
}
