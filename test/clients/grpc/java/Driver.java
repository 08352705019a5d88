// SPDX-License-Identifier: Apache-2.0
// Makes the calls of stock.py through the generated stub. That file describes the arguments and the lines.
import com.google.protobuf.Message;
import io.grpc.*;
import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.util.*;
import mcomp.api.v1.GridServiceGrpc;

public class Driver {
    static final HexFormat HEX = HexFormat.of();
    static final Metadata.Key<String> OUTCOME = Metadata.Key.of("mcomp-outcome", Metadata.ASCII_STRING_MARSHALLER);

    static ManagedChannel connect(String[] args) throws IOException {
        if (args.length == 1)
            return Grpc.newChannelBuilder(args[0], InsecureChannelCredentials.create()).build();
        var credentials = TlsChannelCredentials.newBuilder().trustManager(new File(args[2])).keyManager(new File(args[3]), new File(args[4])).build();
        return Grpc.newChannelBuilder(args[0], credentials).overrideAuthority(args[1]).build();
    }

    static void call(Object stub, String name, byte[] bytes) throws Throwable {
        var type = Class.forName("mcomp.api.v1." + name + "Request");
        var request = type.getMethod("parseFrom", byte[].class).invoke(null, (Object) bytes);
        Object result;
        try {
            result = stub.getClass().getMethod(Character.toLowerCase(name.charAt(0)) + name.substring(1), type).invoke(stub, request);
        } catch (InvocationTargetException error) {
            throw error.getCause();
        }
        Iterator<?> responses = result instanceof Message ? List.of(result).iterator() : (Iterator<?>) result;
        while (responses.hasNext())
            System.out.println("response " + HEX.formatHex(((Message) responses.next()).toByteArray()));
    }

    public static void main(String[] args) throws Throwable {
        var channel = connect(args);
        var stub = GridServiceGrpc.newBlockingStub(channel).withWaitForReady();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var words = line.split(" ", -1);
            try {
                call(stub.withDeadlineAfter(240, java.util.concurrent.TimeUnit.SECONDS), words[0], HEX.parseHex(words[1]));
                System.out.println("status 0  ");
            } catch (StatusRuntimeException error) {
                var outcome = error.getTrailers() == null ? null : error.getTrailers().get(OUTCOME);
                var message = Objects.toString(error.getStatus().getDescription(), "").getBytes("UTF-8");
                System.out.println("status " + error.getStatus().getCode().value() + " " + Objects.toString(outcome, "") + " " + HEX.formatHex(message));
            }
        }
        channel.shutdownNow();
    }
}
