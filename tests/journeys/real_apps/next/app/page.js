import {redirect} from "next/navigation";

async function order(form) {
  "use server";
  redirect(`/?ordered=${form.get("cheese")}`);
}

export default async function Page({searchParams}) {
  const {ordered} = await searchParams;
  if (ordered) return <p>{ordered} is ordered</p>;
  return <form action={order}><input name="cheese" /><button>Order</button></form>;
}
