// Fetches the OpenAPI documents at the given paths in JSON and in protobuf, and fails unless
// gnostic, the library of kube-apiserver and client-go, reads the same from both.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"

	v2 "github.com/google/gnostic-models/openapiv2"
	v3 "github.com/google/gnostic-models/openapiv3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"
)

func main() {
	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	client := must(rest.HTTPClientFor(config))
	get := func(path, media string) []byte {
		request := must(http.NewRequestWithContext(context.Background(), "GET", config.Host+path, nil))
		request.Header.Set("Accept", "application/"+media)
		answer := must(client.Do(request))
		defer answer.Body.Close()
		return must(io.ReadAll(answer.Body))
	}
	for _, path := range os.Args[1:] {
		var wanted proto.Message
		version := "v3"
		if path == "/openapi/v2" {
			version, wanted = "v2", must(v2.ParseDocument(get(path, "json")))
		} else {
			wanted = must(v3.ParseDocument(get(path, "json")))
		}
		got := wanted.ProtoReflect().New().Interface()
		must(0, proto.Unmarshal(get(path, "com.github.proto-openapi.spec."+version+"@v1.0+protobuf"), got))
		if difference := cmp.Diff(tree(wanted), tree(got)); difference != "" {
			log.Fatalf("%s: -JSON +protobuf\n%.4000s", path, difference)
		}
	}
}

func tree(message proto.Message) (value any) {
	must(0, json.Unmarshal(must(protojson.Marshal(message)), &value))
	parseTexts(value)
	return value
}

// parseTexts replaces the YAML in which gnostic keeps free values: there are many ways to write one.
func parseTexts(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			parseTexts(item)
		}
	case map[string]any:
		if text, isText := value["yaml"].(string); isText {
			value["yaml"] = string(must(yaml.YAMLToJSON([]byte(text))))
		}
		for _, member := range value {
			parseTexts(member)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
