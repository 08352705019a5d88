// SPDX-License-Identifier: Apache-2.0
import java.util.*;
import mcomp.api.v1.*;

/** Counts under locks, through the example's Grid.java. failover.py describes the arguments and the output. */
public class Counter {
    private static volatile boolean stopping;

    private static void count(Grid grid, int worker) {
        var increment = Operation.newBuilder().setIncrement(IncrementRequest.newBuilder().setDictionary("counts").setKey("" + worker).setInteger(1)).build();
        try {
            while (!stopping) {
                try (var lock = grid.lock("worker-" + worker)) {
                    while (!stopping && lock.isHeld() && grid.transact(lock.check(), increment).getCommitted()) {
                        System.out.println("counted " + worker + " " + lock.getFencingToken());
                        Thread.sleep(200);
                    }
                }
            }
        } catch (InterruptedException interrupted) {
            throw new AssertionError(interrupted);
        }
    }

    /** Waits for a worker's lock through all faults, and gets it only when the worker stops or loses it. */
    private static void compete(Grid grid, int worker) {
        try {
            while (!stopping) {
                grid.lock("worker-" + worker).close();
                Thread.sleep(200);
            }
        } catch (InterruptedException interrupted) {
            throw new AssertionError(interrupted);
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var addresses = Arrays.asList(args[0].split(","));
        var threads = new ArrayList<Thread>();
        for (int i = 0; i < addresses.size(); i++) {
            int worker = i;
            var grid = Example.connect(addresses, args);
            threads.add(new Thread(() -> count(grid, worker)));
            threads.add(new Thread(() -> compete(grid, worker)));
            Collections.rotate(addresses, -1);
        }
        threads.forEach(Thread::start);
        System.in.read();
        stopping = true;
        for (var thread : threads) thread.join();

        var lock = Example.connect(addresses, args).lock("last");
        System.out.println("stopped");
        try (lock) {
            while (lock.isHeld()) Thread.sleep(1);
        }
        lock.whenLost().join();
        System.exit(lock.isHeld() ? 1 : 0);
    }
}
