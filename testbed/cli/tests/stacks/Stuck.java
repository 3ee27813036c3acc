// Logs a line, while it holds a lock that another thread waits for.
public class Stuck {
    static synchronized void enter() {} // waits

    public static synchronized void main(String[] arguments) throws Exception {
        new Thread(Stuck::enter).start();
        Thread.sleep(1000);
        System.out.println("stuck"); // logs
        Thread.sleep(600_000);
    }
}
