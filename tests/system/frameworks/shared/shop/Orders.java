package shop;

/** The service that consumers call. */
public interface Orders {
    /** Returns the port of the provider that answers, and the customer. */
    String place(String customer);
}
