import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.concurrent.TimeUnit;

/** Calls a gRPC service again and again, and prints the result of each call. ../../../../README.md describes the arguments. */
class Client {
    /** Messages are plain text, so no code has to be generated. */
    static class Text implements MethodDescriptor.Marshaller<String> {
        @Override
        public InputStream stream(String text) {
            return new ByteArrayInputStream(text.getBytes(UTF_8));
        }

        @Override
        public String parse(InputStream stream) {
            try {
                return new String(stream.readAllBytes(), UTF_8);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Channel channel = Grpc.newChannelBuilder(args[0], InsecureChannelCredentials.create()).disableRetry().build();
        MethodDescriptor<String, String> place = MethodDescriptor.newBuilder(new Text(), new Text())
                .setType(MethodDescriptor.MethodType.UNARY)
                .setFullMethodName("shop.Orders/Place")
                .build();
        // The first call also loads the classes of xDS, which takes a busy machine many seconds.
        int deadlineSeconds = 30;
        for (int left = Integer.parseInt(args[1]); left > 0; left--) {
            CallOptions limited = CallOptions.DEFAULT.withDeadlineAfter(deadlineSeconds, TimeUnit.SECONDS);
            deadlineSeconds = 5;
            long start = System.nanoTime();
            String result = "CALLED";
            String text;
            try {
                text = ClientCalls.blockingUnaryCall(channel, place, limited, "");
            } catch (StatusRuntimeException error) {
                result = "FAILED";
                text = error.getMessage().replace('\n', ' ');
            }
            long took = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - start);
            System.out.println(result + " " + took + " " + text);
            Thread.sleep(200);
        }
        System.exit(0); // because the threads of the channel keep running
    }
}
