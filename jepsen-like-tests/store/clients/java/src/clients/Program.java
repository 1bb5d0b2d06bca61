// jetcd, as its documentation uses it. Arguments: host, port. Prints `ok NAME what` or
// `FAIL NAME why`, one line a step.
package clients;

import io.etcd.jetcd.Client;

final class Program {
    private Program() {}

    public static void main(String[] arguments) {
        String endpoint = "http://" + arguments[0] + ":" + arguments[1];
        StepLog steps = new StepLog();
        try (Client client = Client.builder().endpoints(endpoint).build()) {
            new Keys(client, endpoint).run(steps);
            new Watches(client, arguments[0], Integer.parseInt(arguments[1])).run(steps);
            new Leases(client).run(steps);
            new Locks(client).run(steps);
            new Elections(client).run(steps);
            new Members(client, endpoint).run(steps);
            // Last: with authentication on, and off again.
            new Users(client, endpoint).run(steps);
        }
        // The library's threads would keep the program alive.
        System.exit(steps.failed() ? 1 : 0);
    }
}
