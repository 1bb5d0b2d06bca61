// Fetches the OpenAPI documents at the given paths in JSON and in protobuf, and fails unless
// gnostic, the library of kube-apiserver and client-go, reads the same from both.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"reflect"

	v2 "github.com/google/gnostic-models/openapiv2"
	v3 "github.com/google/gnostic-models/openapiv3"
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
		compare(path, tree(wanted), tree(got))
	}
}

func tree(message proto.Message) (value any) {
	must(0, json.Unmarshal(must(protojson.Marshal(message)), &value))
	return value
}

// compare ends the program at the first difference.
func compare(place string, wanted, got any) {
	members, isObject := got.(map[string]any)
	items, _ := got.([]any)
	switch wanted := wanted.(type) {
	case []any:
		if len(wanted) == len(items) {
			for index := range wanted {
				compare(fmt.Sprint(place, "/", index), wanted[index], items[index])
			}
			return
		}
	case map[string]any:
		if isObject && len(members) <= len(wanted) {
			for name := range wanted {
				compare(place+"/"+name, member(wanted, name), member(members, name))
			}
			return
		}
	}
	if !reflect.DeepEqual(wanted, got) {
		log.Fatalf("%s:\nJSON:     %.400s\nprotobuf: %.400s", place, fmt.Sprint(wanted), fmt.Sprint(got))
	}
}

// member parses the YAML in which gnostic keeps free values: there are many ways to write one.
func member(object map[string]any, name string) any {
	if text, isText := object[name].(string); isText && name == "yaml" {
		return string(must(yaml.YAMLToJSON([]byte(text))))
	}
	return object[name]
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
