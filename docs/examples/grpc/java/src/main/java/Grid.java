// SPDX-License-Identifier: Apache-2.0
import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.*;
import io.grpc.Status.Code;
import io.grpc.stub.StreamObserver;
import io.grpc.util.AdvancedTlsX509TrustManager;
import java.io.File;
import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import javax.net.ssl.SSLEngine;
import mcomp.api.v1.*;
import mcomp.api.v1.GridServiceGrpc.GridServiceBlockingStub;

/** Calls to an mcomp grid that survive the failure of a machine. Copy this file into your project, and share one Grid between all threads. */
public final class Grid implements AutoCloseable {
    /** The wait_ms for long polls. A machine that hangs delays a poll by this time, plus ATTEMPT_MS. */
    public static final int POLL_MS = 5_000;

    private static final int LEASE_MS = 15_000; // outlasts a slow failover; if the process crashes, its locks stay held this long
    private static final long ATTEMPT_MS = 1_000;
    private static final long RETRY_MS = 60_000; // must be much less than OUTCOME_TTL_MS
    private static final long RENEWAL_RETRY_MS = 300;
    private static final long RELEASE_MS = 5_000;
    private static final long OUTCOME_TTL_MS = 600_000;
    private static final int OUTCOMES_PER_DELETE = 32;
    private static final String OUTCOME_DICTIONARY = "requests"; // the user needs the right to write it
    private static final Set<Code> TRANSIENT = EnumSet.of(Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.UNKNOWN, Code.ABORTED, Code.CANCELLED, Code.INTERNAL);

    private final List<ManagedChannel> channels = new ArrayList<>();
    private final List<Operation> outcomeDeletes = new ArrayList<>();
    private final AtomicLong current = new AtomicLong(); // index of the channel in use, modulo their number
    private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, Thread.ofPlatform().name("mcomp-locks").daemon().factory());

    /** Connects without TLS. Give one HOST:PORT for each machine. Calls go to the first until it fails. */
    public Grid(List<String> addresses) {
        this(addresses, address -> Grpc.newChannelBuilder(address, InsecureChannelCredentials.create()));
    }

    /** Connects with TLS to the grid of this name. */
    public static Grid withTls(List<String> addresses, String name, File ca, File cert, File key) throws IOException {
        var host = name + ".mcomp";
        var credentials = TlsChannelCredentials.newBuilder().trustManager(createTrustManager(ca, host)).keyManager(cert, key).build();
        return new Grid(addresses, address -> Grpc.newChannelBuilder(address, credentials).overrideAuthority(host));
    }

    /** Verifies the chain as usual, but compares the host name itself. Java refuses one with an underscore, which a grid's name may have. */
    private static AdvancedTlsX509TrustManager createTrustManager(File ca, String host) throws IOException {
        var verifier = new AdvancedTlsX509TrustManager.SslSocketAndEnginePeerVerifier() {
            @Override public void verifyPeerCertificate(X509Certificate[] chain, String type, Socket socket) throws CertificateException { verify(chain); }
            @Override public void verifyPeerCertificate(X509Certificate[] chain, String type, SSLEngine engine) throws CertificateException { verify(chain); }

            private void verify(X509Certificate[] chain) throws CertificateException {
                final int dnsName = 2;
                var names = chain[0].getSubjectAlternativeNames();
                if (names == null || names.stream().noneMatch(name -> name.get(0).equals(dnsName) && host.equalsIgnoreCase((String) name.get(1))))
                    throw new CertificateException("the server's certificate is not for " + host + ": check the grid's name and addresses");
            }
        };
        try {
            var manager = AdvancedTlsX509TrustManager.newBuilder()
                .setVerification(AdvancedTlsX509TrustManager.Verification.CERTIFICATE_ONLY_VERIFICATION)
                .setSslSocketAndEnginePeerVerifier(verifier)
                .build();
            manager.updateTrustCredentials(ca);
            return manager;
        } catch (GeneralSecurityException error) {
            throw new IOException("cannot load the CA certificate " + ca, error);
        }
    }

    private Grid(List<String> addresses, Function<String, ManagedChannelBuilder<?>> builder) {
        if (addresses.isEmpty()) throw new IllegalArgumentException("the list of addresses is empty: give one for each machine");
        // Connect now and stay connected, so that a failover needs no handshake. An idle timeout of 30 days or more means none.
        for (var address : addresses) channels.add(builder.apply(address).keepAliveTime(10, SECONDS).idleTimeout(30, DAYS).build());
        channels.forEach(channel -> channel.getState(true));
        timer.setRemoveOnCancelPolicy(true);
    }

    /** Makes a call without retrying it: a write that no transaction can hold, a slow call, or a stream. Read a stream inside `call`. */
    public <T> T attempt(Duration timeout, Function<GridServiceBlockingStub, T> call) {
        return attempt(Deadline.after(timeout.toMillis(), MILLISECONDS), call);
    }

    /** Makes a call that is safe to repeat, at one machine after another. After RETRY_MS, throws the last error. */
    public <T> T retry(Function<GridServiceBlockingStub, T> call) throws InterruptedException {
        return retry(0, RETRY_MS, call);
    }

    /** Like retry(), for a long poll whose wait_ms is POLL_MS. */
    public <T> T poll(Function<GridServiceBlockingStub, T> call) throws InterruptedException {
        return retry(POLL_MS, RETRY_MS, call);
    }

    /** Applies the operations once, if their conditions hold. A response with `duplicate` has no results. After an exception, the outcome is unknown. */
    public TransactResponse transact(Operation... operations) throws InterruptedException {
        var key = IdempotencyKey.newBuilder().setDictionary(OUTCOME_DICTIONARY).setKey(UUID.randomUUID().toString()).setTtlMs(OUTCOME_TTL_MS);
        var request = TransactRequest.newBuilder().addAllOperations(List.of(operations)).setIdempotencyKey(key).build();
        var attempts = new AtomicLong();
        var response = retry(stub -> {
            attempts.incrementAndGet();
            return stub.transact(request);
        });
        if (attempts.get() == 1) deleteOutcome(key.getKey()); // otherwise an earlier attempt may still arrive
        return response;
    }

    /** Waits for an exclusive lock, which is not reentrant. To stop waiting, interrupt the thread. Fails like retry() if the grid is down. */
    public Lock lock(String name) throws InterruptedException {
        var started = Deadline.after(0, SECONDS);
        var request = AcquireLockRequest.newBuilder().setLock(name).setWaitMs(POLL_MS);
        while (true) {
            Lock lock = poll(stub -> {
                var sent = Deadline.after(0, SECONDS);
                // The time waited keeps the place in line. It is never 0, so that an older server refuses the call instead of the renewals.
                var grant = stub.acquireLock(request.setWaitedMs(1 - started.timeRemaining(MILLISECONDS)).build());
                return grant.getAcquired() ? new Lock(grant, sent) : null;
            });
            if (lock != null) return lock;
        }
    }

    /** Cancels all calls. Locks that are still open expire. */
    @Override
    public void close() {
        channels.forEach(ManagedChannel::shutdownNow);
        timer.setKeepAliveTime(1, SECONDS);
        timer.allowCoreThreadTimeOut(true); // the thread exits once it has reported those locks as lost
    }

    /** Deletes an outcome that no attempt needs any more, in batches. Their dictionary then need not grow, which it cannot on a full grid. */
    private void deleteOutcome(String key) {
        BatchRequest batch;
        synchronized (outcomeDeletes) {
            outcomeDeletes.add(Operation.newBuilder().setDelete(DeleteRequest.newBuilder().setDictionary(OUTCOME_DICTIONARY).setKey(key)).build());
            if (outcomeDeletes.size() < OUTCOMES_PER_DELETE) return;
            batch = BatchRequest.newBuilder().addAllOperations(outcomeDeletes).build();
            outcomeDeletes.clear();
        }
        try {
            attempt(Duration.ofMillis(ATTEMPT_MS), stub -> stub.batch(batch));
        } catch (StatusRuntimeException ignored) {
            // The outcomes expire instead.
        }
    }

    private ManagedChannel getChannel(long index) {
        var channel = channels.get(Math.floorMod(index, channels.size()));
        // gRPC would wait for up to two minutes before it reconnects to a machine that has returned.
        if (channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) channel.resetConnectBackoff();
        return channel;
    }

    private boolean isTransient(StatusRuntimeException error) {
        return TRANSIENT.contains(error.getStatus().getCode()) && !Context.current().isCancelled() && !channels.getFirst().isShutdown();
    }

    private <T> T attempt(Deadline deadline, Function<GridServiceBlockingStub, T> call) {
        long index = current.get();
        try {
            return call.apply(GridServiceGrpc.newBlockingStub(getChannel(index)).withDeadline(deadline));
        } catch (StatusRuntimeException error) {
            if (isTransient(error)) current.compareAndSet(index, index + 1); // calls that fail together advance only once
            throw error;
        }
    }

    private <T> T retry(long waitMs, long totalMs, Function<GridServiceBlockingStub, T> call) throws InterruptedException {
        var end = Deadline.after(totalMs, MILLISECONDS);
        while (true) {
            // Later attempts get more time, in case the grid is only slow.
            long attemptMs = Math.max(ATTEMPT_MS, (totalMs - end.timeRemaining(MILLISECONDS)) / 4);
            try {
                return attempt(Deadline.after(waitMs + attemptMs, MILLISECONDS).minimum(end), call);
            } catch (StatusRuntimeException error) {
                if (!isTransient(error)) throw error;
                Thread.sleep(attemptMs / ThreadLocalRandom.current().nextInt(10, 20));
                if (end.isExpired()) throw error;
            }
        }
    }

    /** A lock that renews its lease until it is closed or lost. */
    public final class Lock implements AutoCloseable {
        private final AcquireLockResponse grant;
        private final CompletableFuture<Void> lost = new CompletableFuture<>();
        private Deadline expiry;
        private Future<?> nextRenewal;
        private boolean closed;

        private Lock(AcquireLockResponse grant, Deadline sent) {
            this.grant = grant;
            expiry = sent.offset(grant.getValidMs(), MILLISECONDS);
            scheduleRenewal(current.get(), 0); // only a renewal can extend the lease to LEASE_MS
        }

        /** Returns the condition that the lock is still held. Put it into each transaction, since a thread can be paused just after isHeld(). */
        public Operation check() {
            return Operation.newBuilder().setCheckLock(CheckLock.newBuilder().setLockToken(grant.getLockToken())).build();
        }

        /** Returns a number that grows with each holder, by which other systems can refuse a former one. */
        public long getFencingToken() {
            return grant.getFencingToken();
        }

        /** Returns true until the lock is closed or lost. Uses only the local clock. */
        public synchronized boolean isHeld() {
            return !closed && !expiry.isExpired();
        }

        /** Returns a future that completes if the lock is lost before it is closed, even while no machine responds. */
        public CompletableFuture<Void> whenLost() {
            return lost.copy();
        }

        /** Releases the lock. If that fails, it becomes free when its lease expires. */
        @Override
        public void close() {
            synchronized (this) {
                if (closed) return;
                if (expiry.isExpired()) renew(0); // reports the loss
                closed = true;
                nextRenewal.cancel(false);
            }
            boolean wasInterrupted = Thread.interrupted(); // an interrupt or a cancelled context would stop the release
            var previous = Context.ROOT.attach();
            try {
                retry(0, RELEASE_MS, stub -> stub.releaseLock(ReleaseLockRequest.newBuilder().setLockToken(grant.getLockToken()).build()));
            } catch (InterruptedException interrupted) {
                Thread.currentThread().interrupt();
            } catch (StatusRuntimeException ignored) {
                // The work under the lock is done, and must not appear to have failed.
            } finally {
                Context.ROOT.detach(previous);
                if (wasInterrupted) Thread.currentThread().interrupt();
            }
        }

        private synchronized void scheduleRenewal(long index, long delayMs) {
            if (nextRenewal != null) nextRenewal.cancel(false);
            nextRenewal = timer.schedule(() -> renew(index), Math.min(delayMs, expiry.timeRemaining(MILLISECONDS) + 1), MILLISECONDS);
        }

        /** Sends a renewal. After a failover, the node waits for it only briefly, so the next machine is asked while this one is pending. */
        private synchronized void renew(long index) {
            if (!isHeld()) {
                if (!closed) lost.completeAsync(() -> null, task -> new Thread(task).start()); // callbacks must not delay other locks
                return;
            }
            scheduleRenewal(index + 1, RENEWAL_RETRY_MS);
            var sent = Deadline.after(0, SECONDS);
            var request = RenewLockRequest.newBuilder().setLockToken(grant.getLockToken()).setLeaseMs(LEASE_MS).build();
            GridServiceGrpc.newStub(getChannel(index)).withDeadline(expiry).renewLock(request, new StreamObserver<>() {
                @Override public void onNext(RenewLockResponse response) { updateLease(index, sent, response); }
                @Override public void onError(Throwable error) { /* the next attempt is already scheduled */ }
                @Override public void onCompleted() { }
            });
        }

        private synchronized void updateLease(long index, Deadline sent, RenewLockResponse response) {
            if (!isHeld()) return; // a late response does not revive a lock
            var validUntil = sent.offset(response.getValidMs(), MILLISECONDS);
            if (!response.getRenewed()) {
                expiry = sent;
                scheduleRenewal(index, 0);
            } else if (expiry.isBefore(validUntil)) {
                expiry = validUntil;
                scheduleRenewal(index, response.getRenewAfterMs());
            }
        }
    }
}
