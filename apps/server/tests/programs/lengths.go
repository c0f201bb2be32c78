// An HTTP server for tests/servers/web.rs.
package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"runtime"
	"sync"
	"time"
)

func main() {
	var lock sync.Mutex
	counts, sums := map[string]int{}, map[string]int64{}
	handle := func(response http.ResponseWriter, request *http.Request) {
		length, _ := io.Copy(io.Discard, request.Body)
		random := make([]byte, 8)
		rand.Read(random)
		var memory runtime.MemStats
		runtime.ReadMemStats(&memory)
		lock.Lock()
		defer lock.Unlock()
		path := request.URL.Path
		if request.Method == "PUT" {
			counts[path]++
			sums[path] += length
		}
		fmt.Fprintf(response, "%d %d\n%x %v %p %d", counts[path], sums[path], random, time.Now(), request, memory.Alloc)
		// The order of a map's keys is random.
		for key := range counts {
			fmt.Fprint(response, " ", key)
		}
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(handle)))
}
