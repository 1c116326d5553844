use std::env::var;
use std::io::{stdin, stdout, Read, Write};
use std::net::TcpStream;
use std::{process, thread, time::Duration};

fn main() {
    let mut body = Vec::new();
    stdin().read_to_end(&mut body).unwrap();
    match var("FUNKER_CALL_CONTENT_TYPE").unwrap().as_str() {
        "application/octet-stream" => return stdout().write_all(&body).unwrap(),
        "text/csv" => return print!("{} bytes of CSV", body.len()),
        _ => {}
    }
    let given = String::from_utf8(body).unwrap();
    let digits: String = given.chars().filter(char::is_ascii_digit).collect();
    let x: i32 = digits.parse().unwrap_or(0);
    match given.split('"').nth(3).unwrap_or("") {
        "add" => print!("{{\"sum\": {}}}", x + 1),
        "call" => {
            let host = var("FUNKER_URL").unwrap().replace("http://", "");
            let token = var("FUNKER_TOKEN").unwrap();
            let mut stream = TcpStream::connect(&host).unwrap();
            write!(stream, "GET /function/double?x={x} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            print!("{}", response.split("\r\n\r\n").last().unwrap());
        }
        "library" => print!("{}", money::total(x)),
        "fail" => panic!("no such price"),
        "sleep" => thread::sleep(Duration::from_secs(60)),
        "crash" => process::abort(),
        _ => eprintln!("a word to the log"),
    }
}
