//! Workload identity. The testbed's object store takes no session tokens, so a few lines play both the platform and the store.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::mpsc,
};

use etcd_operator_task::{Azure, Gcs, Store, variables};
use etcd_operator_test_support::agent::{Folder, Place, bucket, delete};

const SESSION: &str = r#"{"AccessKeyId": "lent-key", "SecretAccessKey": "s", "Token": "lent-token", "Expiration": "2100-01-01T00:00:00Z"}"#;

/// The URL of a server that has a token at `path` and nothing else, and the requests that it gets.
fn platform(path: &'static str, token: &'static str) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (seen, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let (mut reader, mut head) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut head).unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.take(length.unwrap_or_default()).read_to_string(&mut head).unwrap();
            let (status, body) = if head.contains(path) { ("200 OK", token) } else { ("404 Not Found", "") };
            seen.send(head).unwrap();
            let answer = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
    (url, requests)
}

#[test]
fn without_keys_the_pods_token_buys_a_session_and_without_a_token_nothing_is_tried() {
    let (url, requests) = platform("GET /session", SESSION);
    let place = bucket(&url, "b");
    let refused = delete(&place, "old", "uid-1", "new").unwrap_err();
    assert!(refused.contains("no credentials for S3"), "{refused}");

    let folder = Folder::new();
    let token = folder.0.join("token");
    fs::write(&token, "of-the-pod").unwrap();
    let place = place.with("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/session"));
    let place = place.with("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.to_str().unwrap());
    let said = delete(&place, "old", "uid-1", "new").unwrap_err();
    assert!(said.contains("s3://b/new.db, is missing"), "{said}");
    let requests: Vec<String> = requests.try_iter().collect();
    let [platform, store] = &requests[..] else { panic!("{requests:?}") };
    assert!(platform.contains("of-the-pod") && !store.contains("of-the-pod"), "{requests:?}");
    assert!(store.contains("Credential=lent-key/") && store.contains("lent-token"), "{store}");
}

#[test]
fn a_region_cannot_send_the_pods_token_to_another_host() {
    let (url, _requests) = platform("GET /session", SESSION);
    for (region, refused) in
        [("example.com/", true), ("@example.com#", true), ("s3", true), ("eu-west-1", false)]
    {
        let place = bucket(&url, "b").with_s3(|s3| s3.region = Some(region.into())).with_all(&[
            ("AWS_ROLE_ARN", "role"),
            // So no request is made for a good region either.
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/no/such/file"),
        ]);
        let said = delete(&place, "old", "uid-1", "new").unwrap_err();
        assert_eq!(said.contains("not a region of AWS"), refused, "{said}");
    }
}

const BEARER: &str = r#"{"access_token": "lent-token", "expires_in": 3600}"#;

#[test]
fn on_azure_the_pods_token_buys_a_token_that_only_azure_gets() {
    let ((url, requests), folder) = (platform("POST /tenant/oauth2/v2.0/token", BEARER), Folder::new());
    let at = |endpoint: String| {
        let (account, container) = ("a".into(), "c".into());
        Place::new(Store::Azure(Azure { account, container, endpoint: Some(endpoint), key: String::new() }))
    };
    let place = at(url.clone());
    assert!(delete(&place, "old", "uid-1", "new").unwrap_err().contains("no credentials for Azure"));

    let token = folder.0.join("token").display().to_string();
    fs::write(&token, "of-the-pod").unwrap();
    let injected = [
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_FEDERATED_TOKEN_FILE", &token),
        ("AZURE_AUTHORITY_HOST", &url),
    ];
    let place = place.with_all(&injected);
    // The same server, by a name.
    let foreign = at(url.replace("127.0.0.1", "localhost")).with_all(&injected);
    assert!(delete(&foreign, "old", "uid-1", "new").unwrap_err().contains("so it gets no token"));
    assert!(delete(&place, "old", "uid-1", "new").unwrap_err().contains("azure://a/c/new.db, is missing"));
    let requests: Vec<String> = requests.try_iter().collect();
    let [platform, store] = &requests[..] else { panic!("{requests:?}") };
    assert!(platform.contains("of-the-pod") && store.contains("Bearer lent-token"), "{requests:?}");
}

#[test]
fn on_gke_the_metadata_server_is_asked_only_if_the_operator_says_so() {
    let (url, requests) = platform("/service-accounts/default/token", BEARER);
    let host = url.trim_start_matches("http://");
    let try_with = |has_workload_identity| {
        let place =
            Place::new(Store::Gcs(Gcs { bucket: "b".into(), key: String::new(), has_workload_identity }));
        // Both, so that no request goes to a real one.
        let place = place.with("GCE_METADATA_HOST", host).with("GCE_METADATA_IP", host);
        delete(&place.with(variables::GCS_ENDPOINT, &url), "old", "uid-1", "new").unwrap_err()
    };
    assert!(try_with(false).contains("no credentials for GCS"));
    let said = try_with(true);
    assert!(said.contains("gs://b/new.db, is missing"), "{said}");
    let requests: Vec<String> = requests.try_iter().collect();
    let [_, store] = &requests[..] else { panic!("{requests:?}") };
    assert!(store.contains("Bearer lent-token"), "{store}");
}
