//! Workload identity. The testbed's object store takes no session tokens, so a few lines play both the platform and the store.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::mpsc,
};

use crate::support::{Folder, delete};

const SESSION: &str = r#"{"AccessKeyId": "lent-key", "SecretAccessKey": "s", "Token": "lent-token", "Expiration": "2100-01-01T00:00:00Z"}"#;

#[test]
fn without_keys_the_pods_token_buys_a_session_and_without_a_token_nothing_is_tried() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (seen, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let (status, body) =
                if head.starts_with("GET /session") { ("200 OK", SESSION) } else { ("404 Not Found", "") };
            seen.send(head).unwrap();
            let answer = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
    let mut place = vec![
        ("S3_ENDPOINT", url.clone()),
        ("S3_BUCKET", "b".to_owned()),
        ("S3_FORCE_PATH_STYLE", "true".to_owned()),
    ];
    let refused = delete(&place, "old", "uid-1", "new").unwrap_err();
    assert!(refused.contains("no credentials for S3"), "{refused}");

    let folder = Folder::new();
    let token = folder.0.join("token");
    fs::write(&token, "of-the-pod").unwrap();
    place.push(("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{url}/session")));
    place.push(("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.display().to_string()));
    let said = delete(&place, "old", "uid-1", "new").unwrap_err();
    assert!(said.contains("s3://b/new.db, is missing"), "{said}");
    let requests: Vec<String> = requests.try_iter().collect();
    let [platform, store] = &requests[..] else { panic!("{requests:?}") };
    assert!(platform.contains("of-the-pod") && !store.contains("of-the-pod"), "{requests:?}");
    assert!(store.contains("Credential=lent-key/") && store.contains("lent-token"), "{store}");
}

#[test]
fn a_region_cannot_send_the_pods_token_to_another_host() {
    for (region, refused) in
        [("example.com/", true), ("@example.com#", true), ("s3", true), ("eu-west-1", false)]
    {
        let place = [
            ("S3_ENDPOINT", "https://s3.example.com"),
            ("S3_BUCKET", "b"),
            ("S3_REGION", region),
            ("AWS_ROLE_ARN", "role"),
            // So no request is made for a good region either.
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/no/such/file"),
        ];
        let place = place.map(|(name, value)| (name, value.to_owned())).to_vec();
        let said = delete(&place, "old", "uid-1", "new").unwrap_err();
        assert_eq!(said.contains("not a region of AWS"), refused, "{said}");
    }
}
