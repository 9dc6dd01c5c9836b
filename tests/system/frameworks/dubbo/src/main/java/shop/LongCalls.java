package shop;

import java.io.BufferedReader;
import java.io.InputStreamReader;

/** Calls that take 12 s. Dubbo applies no further lists while it waits for a call at a provider that has left. */
final class LongCalls {
    private static final String CUSTOMER = "patient";
    private static final long DURATION_MS = 12_000;

    private LongCalls() {}

    /** For a provider: if this is the customer of a long call, prints {@code BUSY} and takes its time. */
    static String serve(String customer) {
        if (customer.equals(CUSTOMER)) {
            System.out.println("BUSY");
            try {
                Thread.sleep(DURATION_MS);
            } catch (InterruptedException e) {
                throw new IllegalStateException("the long call was cut", e);
            }
        }
        return customer;
    }

    /** For a consumer: starts a long call for each line of its input. The call prints {@code LONG answer} or {@code FAILED reason}. */
    static void startOnCommand(Orders service) {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        Thread reader = new Thread(() -> input.lines().forEach(line -> new Thread(() -> call(service)).start()));
        reader.setDaemon(true);
        reader.start();
    }

    private static void call(Orders service) {
        try {
            System.out.println("LONG " + service.place(CUSTOMER));
        } catch (RuntimeException e) {
            System.out.println("FAILED a long call: " + e.toString().lines().findFirst().orElse(""));
        }
    }
}
