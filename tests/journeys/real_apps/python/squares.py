import streamlit as st

number = st.slider("Number", 0, 10, 3)
st.write(f"The square is {number * number}")
