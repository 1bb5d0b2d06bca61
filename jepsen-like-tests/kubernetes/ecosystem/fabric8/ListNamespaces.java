import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;

/** Prints the namespaces of the cluster that KUBECONFIG names. */
public final class ListNamespaces {
  public static void main(String[] arguments) {
    try (KubernetesClient client = new KubernetesClientBuilder().build()) {
      client.namespaces().list().getItems().forEach(it -> System.out.println(it.getMetadata().getName()));
    }
  }
}
