// An admission webhook that adds a sidecar to each pod that it is shown.
package main

import (
	"encoding/json"
	"log"
	"net/http"
)

const sidecar = `{
	"name": "sidecar", "image": "localhost/busybox:1", "restartPolicy": "Always",
	"command": ["sh", "-c",
		"echo I am the sidecar >/tmp/index.html; trap exit TERM; httpd -f -p 9000 -h /tmp & wait"],
	"startupProbe": {"httpGet": {"port": 9000}, "periodSeconds": 1, "failureThreshold": 60}
}`

type admissionReview struct {
	Request struct {
		UID    string
		Object struct {
			Spec struct{ InitContainers []any }
		}
	}
}

func inject(writer http.ResponseWriter, request *http.Request) {
	var review admissionReview
	body := http.MaxBytesReader(writer, request.Body, 8<<20)
	if err := json.NewDecoder(body).Decode(&review); err != nil {
		http.Error(writer, err.Error(), http.StatusBadRequest)
		return
	}
	patch := `[{"op": "add", "path": "/spec/initContainers/0", "value": ` + sidecar + `}]`
	if len(review.Request.Object.Spec.InitContainers) == 0 {
		patch = `[{"op": "add", "path": "/spec/initContainers", "value": [` + sidecar + `]}]`
	}
	response := map[string]any{
		"uid": review.Request.UID, "allowed": true, "patchType": "JSONPatch", "patch": []byte(patch),
	}
	writer.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(writer).Encode(map[string]any{
		"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response,
	})
	if err != nil {
		log.Print(err)
	}
}

func main() {
	http.HandleFunc("POST /", inject)
	log.Fatal(http.ListenAndServeTLS(":8443", "/tls/tls.crt", "/tls/tls.key", nil))
}
