package shop;

import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** Calls a service again and again, and prints one line for each call. */
final class Calls {
    /** Long enough for a busy machine. */
    static final int TIMEOUT_MS = 5000;

    private static final long PAUSE_MS = 200;

    private Calls() {}

    /** Prints {@code CALL answer} or {@code FAILED reason} every 200 ms, until the process ends. A slow call delays the next one. */
    static void repeat(Callable<String> call) throws InterruptedException {
        if (Boolean.getBoolean("shop.concurrent")) {
            repeatConcurrently(call);
        }
        while (true) {
            long start = System.nanoTime();
            System.out.println(result(call));
            long passed = (System.nanoTime() - start) / 1_000_000;
            Thread.sleep(Math.max(0, PAUSE_MS - passed));
        }
    }

    /** Starts a call every 100 ms, as independent users do. So the failed calls show for how long a dead provider is chosen. */
    private static void repeatConcurrently(Callable<String> call) throws InterruptedException {
        Executor threads = Executors.newCachedThreadPool();
        System.out.println(result(call)); // the first call sets up the client, which takes seconds
        while (true) {
            CompletableFuture.supplyAsync(() -> result(call), threads)
                    .completeOnTimeout("FAILED timeout", TIMEOUT_MS, TimeUnit.MILLISECONDS)
                    .thenAccept(System.out::println);
            Thread.sleep(PAUSE_MS / 2);
        }
    }

    private static String result(Callable<String> call) {
        try {
            return "CALL " + call.call();
        } catch (Exception e) {
            String reason = e.toString().lines().findFirst().orElse("");
            return "FAILED " + reason.substring(0, Math.min(1000, reason.length()));
        }
    }
}
