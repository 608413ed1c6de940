package mlflow

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
)

func TestOnlyVersionsThatTheServerLacksAreMade(t *testing.T) {
	posted := make(chan string, 8) // more than are expected
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch route := path.Base(path.Dir(r.URL.Path)) + "/" + path.Base(r.URL.Path); {
		case route == "registered-models/create":
			http.Error(w, `{"error_code":"RESOURCE_ALREADY_EXISTS"}`, http.StatusBadRequest)
		case r.FormValue("page_token") == "more":
			fmt.Fprint(w, `{"model_versions":[{"version":"8","tags":[{"key":"skein.key","value":"a"}]}]}`)
		case route == "model-versions/search":
			fmt.Fprint(w, `{"model_versions":[{"version":"7"}],"next_page_token":"more"}`)
		default:
			posted <- string(body)
			fmt.Fprint(w, `{"model_version":{"version":"9"}}`)
		}
	}))
	defer server.Close()
	err := Server{Address: server.URL}.Register(t.Context(), "m", []Version{{Key: "a"}, {Key: "b", Source: "s3://b", InUse: true}})
	close(posted)
	var got []string
	for body := range posted {
		got = append(got, body)
	}
	want := []string{`{"description":"","name":"m","source":"s3://b","tags":[{"key":"skein.key","value":"b"}]}`, `{"alias":"champion","name":"m","version":"9"}`}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}
