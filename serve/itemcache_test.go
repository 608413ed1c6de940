package serve

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestAnEarlierAnswerMayBeSentAsAReference(t *testing.T) {
	t.Parallel()
	keys := writeFile(t, t.TempDir()+"/keys.json", `[{"name":"a","key":"a"},{"name":"b","key":"b"}]`)
	s, web := start(t, Options{KeyFile: keys})
	ask := func(key, earlier, more string) (int, map[string]any) {
		return post(t, web, "/v1/responses", `{"temperature":0,"max_output_tokens":4,"top_logprobs":1,"input":[`+earlier+`{"role":"user","content":"sea"}]`+more+`}`, bearer(key)...)
	}
	reference := func(answer map[string]any) string {
		return fmt.Sprintf(`{"type":"item_reference","id":%q},`, at(answer, "output", 0, "id"))
	}
	_, first := ask("a", "", "")
	_, unkept := ask("a", "", `,"store":false`)
	_, want := ask("a", string(marshal(at(first, "output", 0)))+",", "")
	if status, got := ask("a", reference(first), ""); status != http.StatusOK || fmt.Sprint(at(got, "output", 0, "content")) != fmt.Sprint(at(want, "output", 0, "content")) {
		t.Errorf("by reference: %d %v\nwritten out: %v", status, got, want)
	}
	refused := func(why, key, earlier string) {
		if status, _ := ask(key, earlier, ""); status != http.StatusBadRequest {
			t.Errorf("%s: %d", why, status)
		}
	}
	refused("of another key", "b", reference(first))
	refused("not to be stored", "a", reference(unkept))
	large := cachedItem{text: strings.Repeat("x", 1<<20)}
	for i := range itemCacheBytes >> 20 {
		s.items.add(itemKey{"a", fmt.Sprint(i)}, large)
	}
	refused("pushed out", "a", reference(first))
	if status, _ := ask("a", strings.Repeat(`{"id":"9"},`, 10_000), ""); status != http.StatusRequestEntityTooLarge {
		t.Errorf("references to 10 GB: %d", status)
	}
}
