// fake-gcs serves the bucket "backups" at the address in its argument, with fake-gcs-server.
//
// That server reads, lists and deletes by the XML API, but writes only by the JSON API. The writes of the XML API are added here.
package main

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/fsouza/fake-gcs-server/fakestorage"
)

const bucket = "backups"

type upload struct {
	header http.Header
	parts  map[int][]byte
}

type front struct {
	sync.Mutex
	server  *fakestorage.Server
	uploads []upload
}

func (f *front) store(name string, header http.Header, content []byte) {
	metadata := map[string]string{}
	for key := range header {
		if own, ok := strings.CutPrefix(strings.ToLower(key), "x-goog-meta-"); ok {
			metadata[own] = header.Get(key)
		}
	}
	attributes := fakestorage.ObjectAttrs{BucketName: bucket, Name: name, Metadata: metadata}
	f.server.CreateObject(fakestorage.Object{ObjectAttrs: attributes, Content: content})
}

func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.Header.Get("Authorization"), "Bearer ") {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	name, ok := strings.CutPrefix(r.URL.Path, "/"+bucket+"/")
	if !ok || r.Method != http.MethodPut && r.Method != http.MethodPost {
		f.server.HTTPHandler().ServeHTTP(w, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	f.Lock()
	defer f.Unlock()
	w.Header().Set("ETag", `"1"`)
	query := r.URL.Query()
	id, _ := strconv.Atoi(query.Get("uploadId"))
	switch {
	case query.Has("uploads"):
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%d</UploadId></InitiateMultipartUploadResult>", len(f.uploads))
		f.uploads = append(f.uploads, upload{r.Header, map[int][]byte{}})
	case query.Has("partNumber"):
		number, _ := strconv.Atoi(query.Get("partNumber"))
		f.uploads[id].parts[number] = body
	case query.Has("uploadId"):
		var list struct {
			Numbers []int `xml:"Part>PartNumber"`
		}
		if xml.Unmarshal(body, &list) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		var content bytes.Buffer
		for _, number := range list.Numbers {
			content.Write(f.uploads[id].parts[number])
		}
		f.store(name, f.uploads[id].header, content.Bytes())
		fmt.Fprint(w, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
	default:
		if _, err := f.server.GetObject(bucket, name); err == nil && r.Header.Get("x-goog-if-generation-match") == "0" {
			w.WriteHeader(http.StatusPreconditionFailed)
			return
		}
		f.store(name, r.Header, body)
	}
}

func main() {
	server, err := fakestorage.NewServerWithOptions(fakestorage.Options{NoListener: true, PublicHost: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	server.CreateBucketWithOpts(fakestorage.CreateBucketOpts{Name: bucket})
	log.Fatal(http.ListenAndServe(os.Args[1], &front{server: server}))
}
