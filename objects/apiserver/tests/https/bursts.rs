//! Bursts and large headers that Go's HTTP server accepts.

use super::*;

#[tokio::test]
async fn thousands_of_cancelled_requests_do_not_close_the_connection() {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const GOAWAY: u8 = 7;
    const CANCELLED: u32 = 3000;
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        let length = u8::try_from(payload.len()).expect("short");
        [&[0, 0, length, kind, flags], &stream.to_be_bytes()[..], payload].concat()
    };
    // A complete `GET https://x/livez`.
    let request = |stream| frame(HEADERS, 5, stream, b"\x82\x87\x04\x06/livez\x01\x01x");
    let mut burst = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, b"")].concat();
    for stream in (0..CANCELLED).map(|number| 2 * number + 1) {
        burst.extend([request(stream), frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat());
    }
    let last_stream = 2 * CANCELLED + 1;
    burst.extend(request(last_stream));

    let started = TestServer::new(|_| {}).await;
    let mut connection = started.connect(b"h2").await;
    connection.write_all(&burst).await.expect("sent");
    connection.flush().await.expect("sent");
    loop {
        let mut header = [0; 9];
        connection.read_exact(&mut header).await.expect("the connection stays open");
        let [a, b, c, kind, _, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        connection.read_exact(&mut payload).await.expect("a whole frame");
        assert_ne!(kind, GOAWAY, "{}", String::from_utf8_lossy(&payload));
        if u32::from_be_bytes(stream) == last_stream {
            return assert_eq!(kind, HEADERS);
        }
    }
}

#[tokio::test]
async fn a_request_may_have_a_thousand_header_lines() {
    let started = TestServer::new(|_| {}).await;
    let mut connection = started.connect(b"http/1.1").await;
    let groups = "x-group: a\r\n".repeat(1000);
    let request = format!(
        "GET /livez HTTP/1.1\r\nhost: x\r\nauthorization: Bearer secret\r\n{groups}\
         connection: close\r\n\r\n"
    );
    connection.write_all(request.as_bytes()).await.expect("sent");
    connection.flush().await.expect("sent");
    let mut response = String::new();
    connection.read_to_string(&mut response).await.expect("a response");
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}
