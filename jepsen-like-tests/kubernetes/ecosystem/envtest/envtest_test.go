// Runs controller-runtime's envtest with the programs in KUBEBUILDER_ASSETS; see run.sh.
package envtest

import (
	"context"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const patience = time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func greeting(name string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "proofs.test/v1",
		"kind":       "Greeting",
		"metadata":   map[string]any{"name": name, "namespace": "default"},
		"spec":       map[string]any{"text": "hello"},
	}}
}

func webhookConfiguration() *admissionv1.ValidatingWebhookConfiguration {
	return &admissionv1.ValidatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "greetings"},
		Webhooks: []admissionv1.ValidatingWebhook{{
			Name:                    "greetings.proofs.test",
			AdmissionReviewVersions: []string{"v1"},
			SideEffects:             new(admissionv1.SideEffectClassNone),
			ClientConfig: admissionv1.WebhookClientConfig{
				Service: &admissionv1.ServiceReference{Path: new("validate")},
			},
			Rules: []admissionv1.RuleWithOperations{{
				Operations: []admissionv1.OperationType{admissionv1.Create},
				Rule: admissionv1.Rule{
					APIGroups:   []string{"proofs.test"},
					APIVersions: []string{"v1"},
					Resources:   []string{"greetings"},
				},
			}},
		}},
	}
}

// serveWebhook rejects the greeting "rude" until the test ends.
func serveWebhook(t *testing.T, options envtest.WebhookInstallOptions) {
	server := webhook.NewServer(webhook.Options{
		Host: options.LocalServingHost, Port: options.LocalServingPort, CertDir: options.LocalServingCertDir,
	})
	validate := func(_ context.Context, request admission.Request) admission.Response {
		return admission.ValidationResponse(request.Name != "rude", "be polite")
	}
	server.Register("/validate", &admission.Webhook{Handler: admission.HandlerFunc(validate)})
	go func() { _ = server.Start(t.Context()) }()
}

func TestEnvtest(t *testing.T) {
	environment := &envtest.Environment{
		CRDDirectoryPaths:        []string{"../greetings.yaml"},
		ErrorIfCRDPathMissing:    true,
		ControlPlaneStartTimeout: patience,
		WebhookInstallOptions: envtest.WebhookInstallOptions{
			ValidatingWebhooks: []*admissionv1.ValidatingWebhookConfiguration{webhookConfiguration()},
		},
	}
	config, err := environment.Start()
	t.Cleanup(func() { must(t, environment.Stop()) })
	must(t, err)
	admin, err := client.New(config, client.Options{})
	must(t, err)
	serveWebhook(t, environment.WebhookInstallOptions)

	t.Run("the webhook rejects an object", func(t *testing.T) {
		var last error
		isRejected := func(ctx context.Context) (bool, error) {
			last = admin.Create(ctx, greeting("rude"), client.DryRunAll)
			return last != nil && strings.Contains(last.Error(), "be polite"), nil
		}
		if wait.PollUntilContextTimeout(t.Context(), 100*time.Millisecond, patience, true, isRejected) != nil {
			t.Fatalf("the last result was %v", last)
		}
	})
	t.Run("a custom object is stored", func(t *testing.T) {
		must(t, admin.Create(t.Context(), greeting("kind")))
		stored := greeting("kind")
		delete(stored.Object, "spec")
		must(t, admin.Get(t.Context(), client.ObjectKeyFromObject(stored), stored))
		if text, _, _ := unstructured.NestedString(stored.Object, "spec", "text"); text != "hello" {
			t.Fatalf("got %v", stored)
		}
	})
	t.Run("an added user is authenticated and has no rights", func(t *testing.T) {
		user, err := environment.AddUser(envtest.User{Name: "ann", Groups: []string{"shop"}}, nil)
		must(t, err)
		ann, err := client.New(user.Config(), client.Options{})
		must(t, err)
		err = ann.Delete(t.Context(), greeting("kind"))
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), `User "ann"`) {
			t.Fatalf("got %v", err)
		}
	})
}
